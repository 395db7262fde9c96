package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// lookupBatchSize is how many rows one statement looks for.
const lookupBatchSize = 200

// findMissingRows returns the rows that the relay log's unapplied changes need and the replica lacks. A row counts as
// present only if all its unique keys have the expected values. The rows that are present are locked.
func (t *tableExpectations) findMissingRows(ctx context.Context, ss *session) (missing []expectedRow, err error) {
	for batch := range slices.Chunk(t.present, lookupBatchSize) {
		selects := make([]string, 0, len(batch))
		for i, expected := range batch {
			selects = append(selects, fmt.Sprintf("(SELECT %d AS n FROM %s WHERE %s FOR UPDATE)", i, t.quotedName(), expected.condition))
		}
		rows, err := ss.queryWithin(ctx, localChunkTimeout, "look for rows of "+t.String(), strings.Join(selects, " UNION ALL "))
		if err != nil {
			return nil, err
		}

		found := map[int]bool{}
		for _, r := range rows {
			found[r.int("n")] = true
		}
		for i, expected := range batch {
			if !found[i] {
				missing = append(missing, expected)
			}
		}
	}
	return missing, nil
}

// findConflictingRows locks and returns the replica's rows that would cause a duplicate key error in the relay log's
// unapplied changes. The result displaced has the primary keys of the conflicting rows that none of those changes
// touches.
//
// MariaDB's hashed unique keys are searched only if searchHashedKeys is set, because that reads the whole table. Five
// million short rows take a second, and localChunkTimeout limits the search.
func (t *tableExpectations) findConflictingRows(ctx context.Context, ss *session,
	searchHashedKeys bool,
) (conflicting []model.Row, displaced []model.Key, err error) {
	missing, err := t.findMissingRows(ctx, ss)
	if err != nil {
		return nil, nil, err
	}
	mustBeFree := t.valuesThatMustBeFree(missing)
	intact := t.intactRows(missing) // these rows are as expected, so they do not conflict

	listed := map[string]bool{}
	for keyIndex, key := range t.uniqueKeys {
		if key.hashed && !searchHashedKeys {
			continue
		}

		for conditions := range slices.Chunk(mustBeFree[keyIndex], lookupBatchSize) {
			rows, err := t.lockAndReadRows(ctx, ss, key, conditions)
			if err != nil {
				return nil, nil, err
			}

			for _, row := range rows {
				condition, err := t.rowCondition(row)
				if err != nil {
					return nil, nil, err
				}
				condition = condition[1 : len(condition)-1] // the conditions of row images have no parentheses
				if listed[condition] || intact[condition] {
					continue
				}

				listed[condition] = true
				conflicting = append(conflicting, row)
				if !t.seen[keyValue{primaryKeyIndex, condition}] {
					displaced = append(displaced, t.keyOf(row))
				}
			}
		}
	}
	return conflicting, displaced, nil
}

// valuesThatMustBeFree returns SQL conditions for the unique key values that no existing row may have. The map's key is
// an index into t.uniqueKeys. The values are those that the relay log's unapplied changes will write, and those of the
// missing rows, which are about to be inserted.
func (t *tableExpectations) valuesThatMustBeFree(missing []expectedRow) map[int][]string {
	byKey := map[int][]string{}
	for keyIndex, conditions := range t.absent {
		byKey[keyIndex] = slices.Clone(conditions)
	}

	for _, expected := range missing {
		for keyIndex, condition := range expected.keyConditions {
			if condition != "" {
				byKey[keyIndex] = append(byKey[keyIndex], condition)
			}
		}
	}
	return byKey
}

// intactRows returns the rows that must exist (t.present) and are not among the missing ones. Each row is given as the
// SQL condition for its primary key.
func (t *tableExpectations) intactRows(missing []expectedRow) map[string]bool {
	intact := map[string]bool{}
	for _, expected := range t.present {
		intact[expected.keyConditions[primaryKeyIndex]] = true
	}
	for _, expected := range missing {
		delete(intact, expected.keyConditions[primaryKeyIndex])
	}
	return intact
}

// lockAndReadRows locks and returns the rows that match any of the conditions on one unique key.
func (t *tableExpectations) lockAndReadRows(ctx context.Context, ss *session, key uniqueKey, conditions []string) ([]model.Row, error) {
	from := " FROM " + t.quotedName() + " FORCE INDEX (" + quote.Identifier(key.name) + ") WHERE (" +
		strings.Join(conditions, ") OR (") + ")"

	if key.hashed {
		// No index finds rows by such a key. Scan the table once, and then select the matches by primary key.
		primaryKeys, err := ss.queryWithin(ctx, localChunkTimeout, "look for rows of "+t.String(), "SELECT "+t.keySelectList()+from)
		if err != nil {
			return nil, err
		}
		if from, err = t.fromKeysClause(primaryKeys); err != nil {
			return nil, err
		}
	}

	locked, err := ss.queryWithin(ctx, localChunkTimeout, "lock rows of "+t.String(), "SELECT 1 AS n"+from+" FOR UPDATE")
	if err != nil || len(locked) == 0 {
		return nil, err
	}
	return ss.readTableRows(ctx, localChunkTimeout, t.tableLayout, from)
}

// fromKeysClause returns FROM and WHERE clauses that select the rows with these primary keys, which were read with
// keySelectList. Without keys, they select no row.
func (t *tableExpectations) fromKeysClause(primaryKeys resultSet) (string, error) {
	conditions := []string{"FALSE"}
	for _, r := range primaryKeys {
		key, err := t.scanKey(r)
		if err != nil {
			return "", err
		}
		condition, err := t.keyCondition(key)
		if err != nil {
			return "", err
		}
		conditions = append(conditions, condition)
	}
	return t.fromClause() + " WHERE (" + strings.Join(conditions, " OR ") + ")", nil
}

// keyOfImage returns the primary key of a row image, which must contain the key's columns.
func (t *tableExpectations) keyOfImage(ctx context.Context, ss *session, image *rowlog.Image) (key model.Key, err error) {
	for _, columnIndex := range t.uniqueKeys[primaryKeyIndex].columns {
		col := t.allColumns[columnIndex]
		text, _, err := image.Text(columnIndex, col.unsigned)
		if err != nil {
			return nil, err
		}
		value := col.padBinary(*text)

		if col.kind == kindUUIDOrInet { // the image has the bytes, but a key needs the text form
			literal, err := col.literal(value)
			if err != nil {
				return nil, err
			}
			value, err = ss.queryScalar(ctx, "convert a value to text",
				"SELECT CAST(CAST("+literal+" AS "+col.definition+") AS CHAR) AS answer")
			if err != nil {
				return nil, err
			}
		}
		key = append(key, value)
	}
	return key, nil
}

// singleRowRange returns a primary key range that covers the given key and no other row of this server. The range
// begins after the preceding row, if there is one, and ends at the given key.
func (t *tableExpectations) singleRowRange(ctx context.Context, ss *session, key model.Key) (model.TableRange, error) {
	keyRange := model.TableRange{TableName: t.TableName, SingleChunk: true, Upto: key}
	beforeKey, err := t.boundCondition("<", key)
	if err != nil {
		return keyRange, err
	}

	preceding, err := ss.queryWithin(ctx, localChunkTimeout, "look for the preceding row",
		"SELECT "+t.keySelectList()+t.fromClause()+" WHERE "+beforeKey+" ORDER BY "+t.descendingOrder()+" LIMIT 1")
	if err != nil || len(preceding) == 0 {
		return keyRange, err
	}

	keyRange.After, err = t.scanKey(preceding[0])
	return keyRange, err
}
