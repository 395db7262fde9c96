package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// tableExpectations is what transactions expect of a table's rows, by what their images name first: a
// row before it is changed was there, and a value that a row is given was not. Values are
// conditions here, which only the server can compare.
type tableExpectations struct {
	*tableLayout
	allColumns          []columnInfo // every column, in the order of the logs
	uniqueKeys          []uniqueKey
	present             []expectedRow
	changes             []rowlog.Change
	absent              map[int][]string // by unique key
	seen                map[string]bool  // values that an image has named
	isCascadeTarget     bool             // a foreign key changes its rows with those of another table
	hasUnloggedCascades bool             // and the log does not have all of that
}

type columnInfo struct {
	column
	definition string // its type
	unsigned   bool
	fixedBytes int  // of a BINARY and the like, which are as long as they are
	generated  bool // from other columns: MariaDB logs it only sometimes
}

// uniqueKey is one, by the places of its columns. The first is the primary key.
type uniqueKey struct {
	name          string
	columns       []int
	prefixLengths []int // how much of each is unique; 0: all
	hashed        bool  // MariaDB's of long values, with a hidden column behind all others
}

// expectedRow is a row that was there.
type expectedRow struct {
	image         *rowlog.Image
	keyConditions []string // a condition for each unique key; empty: it has a NULL, or the log does not tell
	condition     string   // all of them together
}

// newTableExpectations reads what a table's rows are known by, and refuses one that cannot be restored.
func (ss *session) newTableExpectations(ctx context.Context, t model.TableName) (*tableExpectations, error) {
	if why, err := ss.whyCannotRestoreTable(ctx, t); why != "" || err != nil {
		return nil, errors.Join(err, errorFromReason(why))
	}
	l, err := ss.readLayout(ctx, t, model.HashCRC)
	if err != nil {
		return nil, err
	}
	st := &tableExpectations{tableLayout: l, absent: map[int][]string{}, seen: map[string]bool{}}
	columns, err := ss.query(ctx, "read the columns of a table", `SELECT COLUMN_NAME AS name, LOWER(DATA_TYPE) AS kind, COALESCE(CHARACTER_SET_NAME, '') AS charset,
		COLUMN_TYPE AS type, COLUMN_TYPE LIKE '%unsigned%' AS is_unsigned, COALESCE(GENERATION_EXPRESSION, '') <> '' AS made, CASE DATA_TYPE WHEN 'binary' THEN CHARACTER_OCTET_LENGTH WHEN 'inet4' THEN 4 WHEN 'inet6' THEN 16 WHEN 'uuid' THEN 16 ELSE 0 END AS octets
		FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION`, t.Schema, t.Table)
	if err != nil {
		return nil, err
	}
	for _, r := range columns {
		st.allColumns = append(st.allColumns, columnInfo{newColumn(r.text("name"), r.text("kind"), r.text("type"), r.text("charset")), r.text("type"), r.yes("is_unsigned"), r.int("octets"), r.yes("made")})
	}
	keys, err := ss.query(ctx, "read the unique keys of a table", `SELECT INDEX_NAME AS name, COALESCE(COLUMN_NAME, '') AS part_of, COALESCE(SUB_PART, 0) AS part, INDEX_TYPE = 'HASH' AS hashed
		FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0
		ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX`, t.Schema, t.Table)
	if err != nil {
		return nil, err
	}
	for _, r := range keys {
		name := r.text("name")
		if len(st.uniqueKeys) == 0 || st.uniqueKeys[len(st.uniqueKeys)-1].name != name {
			st.uniqueKeys = append(st.uniqueKeys, uniqueKey{name: name, hashed: r.yes("hashed")})
		}
		at := slices.IndexFunc(st.allColumns, func(p columnInfo) bool { return p.name == r.text("part_of") })
		if at < 0 {
			return nil, fmt.Errorf("%s has a unique key %s on an expression", t, name)
		}
		last := &st.uniqueKeys[len(st.uniqueKeys)-1]
		last.columns, last.prefixLengths = append(last.columns, at), append(last.prefixLengths, r.int("part"))
	}
	if len(st.uniqueKeys) == 0 || st.uniqueKeys[0].name != "PRIMARY" {
		return nil, fmt.Errorf("%s has no primary key", t)
	}
	cascades, err := ss.queryScalar(ctx, "read the foreign keys of a table", `SELECT COUNT(*) AS answer FROM information_schema.REFERENTIAL_CONSTRAINTS
		WHERE CONSTRAINT_SCHEMA = ? AND TABLE_NAME = ? AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION'))`, t.Schema, t.Table)
	st.isCascadeTarget = cascades != "0"
	return st, errors.Join(err, columns.err(), keys.err())
}

func errorFromReason(text string) error {
	if text == "" {
		return nil
	}
	return errors.New(text)
}

// addChange adds what a change names first.
func (st *tableExpectations) addChange(c rowlog.Change) error {
	st.changes = append(st.changes, c)
	st.hasUnloggedCascades = st.hasUnloggedCascades || st.isCascadeTarget && !c.Table().Cascades
	own := ""
	if c.Before != nil {
		e, err := st.conditionsOf(c.Before)
		if err != nil {
			return err
		}
		if own = e.keyConditions[0]; own == "" {
			return errors.New("a row event lacks the primary key")
		}
		if !st.seen["0 "+own] {
			st.present = append(st.present, e)
		}
		for k, is := range e.keyConditions {
			st.seen[fmt.Sprint(k, " ", is)] = true
		}
	}
	if c.After == nil {
		return nil
	}
	e, err := st.conditionsOf(c.After)
	if err != nil {
		return err
	}
	for k, is := range e.keyConditions {
		if name := fmt.Sprint(k, " ", is); is != "" && !st.seen[name] {
			st.seen[name] = true
			if own != "" { // by the collation it may be its own
				is = "(" + is + ") AND NOT (" + own + ")"
			}
			st.absent[k] = append(st.absent[k], is)
		}
	}
	return nil
}

// conditionsOf writes the values of an image as conditions.
func (st *tableExpectations) conditionsOf(image *rowlog.Image) (e expectedRow, err error) {
	hidden := 0
	for _, k := range st.uniqueKeys {
		if k.hashed {
			hidden++
		}
	}
	if n := len(image.Table.Columns); n < len(st.allColumns) || n > len(st.allColumns)+hidden {
		return e, fmt.Errorf("it has %d columns on the replica and %d on the primary", len(st.allColumns), n)
	}
	e.image = image
	var whole []string
	for _, key := range st.uniqueKeys {
		var all []string
		known, null := true, false
		for i, at := range key.columns {
			text, there, err := image.Text(at, st.allColumns[at].unsigned)
			if err != nil {
				return e, fmt.Errorf("%s: %w", st.allColumns[at].name, err)
			}
			if !there {
				known = false
				break
			}
			is := quote.Identifier(st.allColumns[at].name) + " IS NULL"
			if null = null || text == nil; text != nil {
				value, err := st.allColumns[at].literal(st.allColumns[at].padBinary(*text))
				if err != nil {
					return e, err
				}
				if is = quote.Identifier(st.allColumns[at].name) + " = " + value; key.prefixLengths[i] > 0 {
					is = st.allColumns[at].prefixCondition(value, key.prefixLengths[i])
				}
			}
			all = append(all, is)
		}
		is := strings.Join(all, " AND ")
		if known {
			whole = append(whole, is)
		}
		if !known || null {
			is = ""
		}
		e.keyConditions = append(e.keyConditions, is)
	}
	e.condition = strings.Join(whole, " AND ")
	return e, nil
}

// prefixCondition is a condition for values that begin like a literal, as LEFT has it. By the pattern the
// server finds them in an index of just that.
func (p columnInfo) prefixCondition(literal string, length int) string {
	name, part := quote.Identifier(p.name), fmt.Sprintf("LEFT(%s, %d)", literal, length)
	char := func(c rune) string { // of the column's character set, or a byte
		if p.charset == "" {
			return fmt.Sprintf("X'%X'", c)
		}
		return fmt.Sprintf("_%s X'%X'", p.charset, c)
	}
	pattern := part
	for _, c := range "|%_" {
		pattern = fmt.Sprintf("REPLACE(%s, %s, CONCAT(%s, %s))", pattern, char(c), char('|'), char(c))
	}
	return fmt.Sprintf("%s LIKE CONCAT(%s, %s) ESCAPE '|' AND LEFT(%s, %d) = %s", name, pattern, char('%'), name, length, part)
}

// isFullImage says that the log has all of a row that is not made from the rest.
func (st *tableExpectations) isFullImage(image *rowlog.Image) bool {
	return !slices.ContainsFunc(image.MissingColumns(), func(n int) bool { return n < len(st.allColumns) && !st.allColumns[n].generated })
}

// padBinary is a BINARY in full: logs leave the zeros at its end out.
func (p columnInfo) padBinary(text string) string {
	return text + strings.Repeat("00", max(0, p.fixedBytes-(len(text)-2)/2))
}
