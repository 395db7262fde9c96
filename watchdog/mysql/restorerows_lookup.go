package mysql

import (
	"context"
	"fmt"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// lookupBatchSize is how many rows one statement looks for.
const lookupBatchSize = 200

// findMissingRows are the rows that were at the primary, and are not here with the same unique
// values.
func (st *tableExpectations) findMissingRows(ctx context.Context, ss *session) (out []expectedRow, err error) {
	for from := 0; from < len(st.present); from += lookupBatchSize {
		some := st.present[from:min(from+lookupBatchSize, len(st.present))]
		parts := make([]string, 0, len(some))
		for i, e := range some {
			parts = append(parts, fmt.Sprintf("(SELECT %d AS n FROM %s WHERE %s FOR UPDATE)", i, st.quotedName(), e.condition))
		}
		rows, err := ss.queryWithin(ctx, localChunkTimeout, "look for rows of "+st.String(), strings.Join(parts, " UNION ALL "))
		if err != nil {
			return nil, err
		}
		found := map[int]bool{}
		for _, r := range rows {
			found[r.int("n")] = true
		}
		for i, e := range some {
			if !found[i] {
				out = append(out, e)
			}
		}
	}
	return out, nil
}

// findConflictingRows are the rows that hold a value which no row had at the primary, or another one;
// and the keys of those of which the log says nothing else. All: also by keys that take the whole
// table to be read.
func (st *tableExpectations) findConflictingRows(ctx context.Context, ss *session, all bool) (out []model.Row, others []model.Key, err error) {
	missing, err := st.findMissingRows(ctx, ss)
	if err != nil {
		return nil, nil, err
	}
	sound := map[string]bool{} // rows that are as they were at the primary hold what is theirs
	for _, e := range st.present {
		sound[e.keyConditions[0]] = true
	}
	ways := map[int][]string{}
	for k, values := range st.absent {
		ways[k] = append(ways[k], values...)
	}
	for _, e := range missing {
		sound[e.keyConditions[0]] = false
		for k, is := range e.keyConditions {
			if is != "" {
				ways[k] = append(ways[k], is)
			}
		}
	}
	seen := map[string]bool{}
	for k, key := range st.uniqueKeys {
		// No index finds a row by such a key: five million short rows take a second, and localChunkTimeout bounds it.
		if key.hashed && !all {
			continue
		}
		for left := ways[k]; len(left) > 0; left = left[min(lookupBatchSize, len(left)):] {
			from := " FROM " + st.quotedName() + " FORCE INDEX (" + quote.Identifier(key.name) + ") WHERE (" + strings.Join(left[:min(lookupBatchSize, len(left))], ") OR (") + ")"
			if key.hashed {
				keys, err := ss.queryWithin(ctx, localChunkTimeout, "look for rows of "+st.String(), "SELECT "+st.keySelectList()+from)
				if err != nil {
					return nil, nil, err
				}
				if from, err = st.fromKeysClause(keys); err != nil {
					return nil, nil, err
				}
			}
			locked, err := ss.queryWithin(ctx, localChunkTimeout, "lock rows of "+st.String(), "SELECT 1 AS n"+from+" FOR UPDATE")
			if err != nil {
				return nil, nil, err
			}
			if len(locked) == 0 {
				continue
			}
			rows, err := ss.readTableRows(ctx, localChunkTimeout, st.tableLayout, from)
			if err != nil {
				return nil, nil, err
			}
			for _, row := range rows {
				is, err := st.rowCondition(row)
				if err != nil {
					return nil, nil, err
				}
				is = is[1 : len(is)-1]
				if seen[is] || sound[is] {
					continue
				}
				seen[is] = true
				out = append(out, row)
				if !st.seen["0 "+is] {
					others = append(others, st.keyOf(row))
				}
			}
		}
	}
	return out, others, nil
}

// fromKeysClause names the rows of some keys, and none without any.
func (st *tableExpectations) fromKeysClause(keys resultSet) (from string, err error) {
	all := []string{"FALSE"}
	for _, r := range keys {
		key, err := st.scanKey(r)
		if err != nil {
			return "", err
		}
		is, err := st.keyCondition(key)
		if err != nil {
			return "", err
		}
		all = append(all, is)
	}
	return st.fromClause() + " WHERE (" + strings.Join(all, " OR ") + ")", nil
}

// keyOfImage is the key of a row of the log.
func (st *tableExpectations) keyOfImage(ctx context.Context, ss *session, image *rowlog.Image) (key model.Key, err error) {
	for _, at := range st.uniqueKeys[0].columns {
		c := st.allColumns[at]
		text, _, err := image.Text(at, c.unsigned)
		if err != nil {
			return nil, err
		}
		value := c.padBinary(*text)
		if c.kind == kindUUIDOrInet { // of which it has the bytes
			if value, err = c.literal(value); err == nil {
				value, err = ss.queryScalar(ctx, "convert a value to text", "SELECT CAST(CAST("+value+" AS "+c.definition+") AS CHAR) AS answer")
			}
			if err != nil {
				return nil, err
			}
		}
		key = append(key, value)
	}
	return key, nil
}

// singleRowRange is the range that ends with a key, and holds none of the other rows here.
func (st *tableExpectations) singleRowRange(ctx context.Context, ss *session, key model.Key) (model.TableRange, error) {
	walk := model.TableRange{TableName: st.TableName, SingleChunk: true, Upto: key}
	before, err := st.boundCondition("<", key)
	if err != nil {
		return walk, err
	}
	rows, err := ss.queryWithin(ctx, localChunkTimeout, "look for the preceding row", "SELECT "+st.keySelectList()+st.fromClause()+" WHERE "+before+
		" ORDER BY "+st.joinKeyColumns(func(_ int, k column) string { return quote.Identifier(k.name) + " DESC" })+" LIMIT 1")
	if err != nil || len(rows) == 0 {
		return walk, err
	}
	walk.After, err = st.scanKey(rows[0])
	return walk, err
}
