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

// tableExpectations describes what a sequence of row changes expects to find in one table. The first row image that
// mentions a unique value decides: a before image means that the row existed, and an after image means that no row had
// the value. Values are kept as SQL conditions, because only the server can compare them.
type tableExpectations struct {
	*tableLayout
	allColumns []columnInfo // including generated columns, in the order of the row images
	uniqueKeys []uniqueKey  // the primary key comes first

	changes []rowlog.Change
	present []expectedRow     // the rows that must exist
	absent  map[int][]string  // conditions that no row may match, by index in uniqueKeys
	seen    map[keyValue]bool // the unique values that a row image has mentioned

	isCascadeTarget     bool // a foreign key changes this table's rows when their parent rows change
	hasUnloggedCascades bool // the log may lack some of those changes
}

// primaryKeyIndex is the index of the primary key in tableExpectations.uniqueKeys and expectedRow.keyConditions.
const primaryKeyIndex = 0

// keyValue is one value of one unique key.
type keyValue struct {
	keyIndex  int    // in tableExpectations.uniqueKeys
	condition string // selects the row with that value
}

// columnInfo is a column with the details that are needed to interpret row images.
type columnInfo struct {
	column
	definition string // the full SQL type
	unsigned   bool
	fixedBytes int  // the length of BINARY and similar fixed-length types; otherwise 0
	generated  bool // MariaDB does not always log such a column
}

// uniqueKey is a table's primary key, or one of its unique indexes.
type uniqueKey struct {
	name          string
	columns       []int // indexes in tableExpectations.allColumns
	prefixLengths []int // for each column; 0 if the whole value is indexed
	hashed        bool  // a MariaDB key on long values, which adds a hidden column after all others
}

// expectedRow is a row image, with the SQL conditions that find the row.
type expectedRow struct {
	image *rowlog.Image
	// keyConditions has a condition for each unique key. It is empty if a column of the key is NULL, or not in the image.
	keyConditions []string
	// condition matches the row by all keys whose columns are in the image.
	condition string
}

// newTableExpectations reads a table's columns and keys, and returns them as a tableExpectations without any rows yet.
// The caller then adds the rows that must be present or absent for the relay log to apply. It returns an error if
// resilver cannot repair this table from row events.
func (ss *session) newTableExpectations(ctx context.Context, name model.TableName) (*tableExpectations, error) {
	if reason, err := ss.whyCannotRestoreTable(ctx, name); reason != "" || err != nil {
		return nil, errors.Join(err, errorFromReason(reason))
	}
	layout, err := ss.readLayout(ctx, name)
	if err != nil {
		return nil, err
	}
	table := &tableExpectations{tableLayout: layout, absent: map[int][]string{}, seen: map[keyValue]bool{}}

	columns, err := ss.query(ctx, "read the columns of a table", `SELECT COLUMN_NAME AS name, LOWER(DATA_TYPE) AS kind, COALESCE(CHARACTER_SET_NAME, '') AS charset,
		COLUMN_TYPE AS type, COLUMN_TYPE LIKE '%unsigned%' AS is_unsigned, COALESCE(GENERATION_EXPRESSION, '') <> '' AS made, CASE DATA_TYPE WHEN 'binary' THEN CHARACTER_OCTET_LENGTH WHEN 'inet4' THEN 4 WHEN 'inet6' THEN 16 WHEN 'uuid' THEN 16 ELSE 0 END AS octets
		FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION`, name.Schema, name.Table)
	if err != nil {
		return nil, err
	}
	for _, r := range columns {
		table.allColumns = append(table.allColumns, columnInfo{
			column:     newColumn(r.text("name"), r.text("kind"), r.text("type"), r.text("charset")),
			definition: r.text("type"),
			unsigned:   r.yes("is_unsigned"),
			fixedBytes: r.int("octets"),
			generated:  r.yes("made"),
		})
	}

	keyParts, err := ss.query(ctx, "read the unique keys of a table", `SELECT INDEX_NAME AS name, COALESCE(COLUMN_NAME, '') AS part_of, COALESCE(SUB_PART, 0) AS part, INDEX_TYPE = 'HASH' AS hashed
		FROM information_schema.STATISTICS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0
		ORDER BY INDEX_NAME <> 'PRIMARY', INDEX_NAME, SEQ_IN_INDEX`, name.Schema, name.Table)
	if err != nil {
		return nil, err
	}
	if table.uniqueKeys, err = parseUniqueKeys(name, table.allColumns, keyParts); err != nil {
		return nil, err
	}

	cascadingKeys, err := ss.queryScalar(ctx, "read the foreign keys of a table", `SELECT COUNT(*) AS answer FROM information_schema.REFERENTIAL_CONSTRAINTS
		WHERE CONSTRAINT_SCHEMA = ? AND TABLE_NAME = ? AND (DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') OR UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION'))`, name.Schema, name.Table)
	table.isCascadeTarget = cascadingKeys != "0"
	return table, errors.Join(err, columns.err(), keyParts.err())
}

// parseUniqueKeys groups rows of information_schema.STATISTICS, one for each column of a key, into keys. It fails unless
// the first key is the primary key and all keys consist of plain columns.
func parseUniqueKeys(table model.TableName, columns []columnInfo, keyParts resultSet) ([]uniqueKey, error) {
	var keys []uniqueKey
	for _, r := range keyParts {
		keyName := r.text("name")
		if len(keys) == 0 || keys[len(keys)-1].name != keyName {
			keys = append(keys, uniqueKey{name: keyName, hashed: r.yes("hashed")})
		}

		columnIndex := slices.IndexFunc(columns, func(col columnInfo) bool { return col.name == r.text("part_of") })
		if columnIndex < 0 {
			return nil, fmt.Errorf("%s has a unique key %s on an expression", table, keyName)
		}
		key := &keys[len(keys)-1]
		key.columns = append(key.columns, columnIndex)
		key.prefixLengths = append(key.prefixLengths, r.int("part"))
	}

	if len(keys) == 0 || keys[primaryKeyIndex].name != "PRIMARY" {
		return nil, fmt.Errorf("%s has no primary key", table)
	}
	return keys, nil
}

// addChange notes what the relay log's next row change needs in order to apply. The row of its before image must exist.
// No other row may have the unique key values of its after image. A key value that has occurred in an earlier change is
// skipped, because only its first occurrence shows whether the replica must have it now.
func (t *tableExpectations) addChange(change rowlog.Change) error {
	t.changes = append(t.changes, change)
	if t.isCascadeTarget && !change.Table().Cascades {
		t.hasUnloggedCascades = true
	}

	changedRow := "" // the condition for the updated or deleted row
	if change.Before != nil {
		before, err := t.conditionsOf(change.Before)
		if err != nil {
			return err
		}
		changedRow = before.keyConditions[primaryKeyIndex]
		if changedRow == "" {
			return errors.New("a row event lacks the primary key")
		}
		t.expectPresent(before)
	}

	if change.After != nil {
		after, err := t.conditionsOf(change.After)
		if err != nil {
			return err
		}
		t.expectAbsent(after, changedRow)
	}
	return nil
}

// expectPresent adds the row of a row event's before image to t.present, the rows that the replica must already have.
// It skips a row whose primary key has occurred in an earlier event, because applying that event leaves the row as this
// one needs it. In both cases it marks the row's unique key values as seen.
func (t *tableExpectations) expectPresent(before expectedRow) {
	if !t.seen[keyValue{primaryKeyIndex, before.keyConditions[primaryKeyIndex]}] {
		t.present = append(t.present, before)
	}
	for keyIndex, condition := range before.keyConditions {
		t.seen[keyValue{keyIndex, condition}] = true
	}
}

// expectAbsent adds the unique key values of a row event's after image to t.absent, the values that no other row on the
// replica may have. It skips a value that has occurred in an earlier row image, because only a value's first occurrence
// shows whether the replica must have it now. changedRow is the SQL condition for the updated row, or "" for an insert.
func (t *tableExpectations) expectAbsent(after expectedRow, changedRow string) {
	for keyIndex, condition := range after.keyConditions {
		value := keyValue{keyIndex, condition}
		if condition == "" || t.seen[value] {
			continue
		}
		t.seen[value] = true

		if changedRow != "" {
			// Under the column's collation, the new value may equal the row's own old value.
			condition = "(" + condition + ") AND NOT (" + changedRow + ")"
		}
		t.absent[keyIndex] = append(t.absent[keyIndex], condition)
	}
}

// conditionsOf returns the SQL conditions that find a row image's row, one for each unique key of the table. It fails
// if the table has a different number of columns on the replica than in the logged event. The event may have one more
// column for each of MariaDB's hashed unique keys, which store their hash in a hidden column.
func (t *tableExpectations) conditionsOf(image *rowlog.Image) (expectedRow, error) {
	hiddenColumns := 0
	for _, key := range t.uniqueKeys {
		if key.hashed {
			hiddenColumns++
		}
	}
	loggedColumns := len(image.Table.Columns)
	if loggedColumns < len(t.allColumns) || loggedColumns > len(t.allColumns)+hiddenColumns {
		return expectedRow{}, fmt.Errorf("it has %d columns on the replica and %d on the primary", len(t.allColumns), loggedColumns)
	}

	expected := expectedRow{image: image}
	var knownConditions []string
	for _, key := range t.uniqueKeys {
		condition, hasNull, err := t.uniqueKeyCondition(key, image)
		if err != nil {
			return expectedRow{}, err
		}
		if condition != "" {
			knownConditions = append(knownConditions, condition)
		}
		if hasNull { // any number of rows may have such a value
			condition = ""
		}
		expected.keyConditions = append(expected.keyConditions, condition)
	}

	expected.condition = strings.Join(knownConditions, " AND ")
	return expected, nil
}

// uniqueKeyCondition returns the SQL condition that matches a row image's value of one key, and whether a column of that
// value is NULL. The condition is empty if the image lacks one of the key's columns.
func (t *tableExpectations) uniqueKeyCondition(key uniqueKey, image *rowlog.Image) (condition string, hasNull bool, err error) {
	var comparisons []string
	for i, columnIndex := range key.columns {
		col := t.allColumns[columnIndex]
		text, inImage, err := image.Text(columnIndex, col.unsigned)
		if err != nil {
			return "", false, fmt.Errorf("%s: %w", col.name, err)
		}
		if !inImage {
			return "", false, nil
		}
		if text == nil {
			hasNull = true
			comparisons = append(comparisons, quote.Identifier(col.name)+" IS NULL")
			continue
		}

		literal, err := col.literal(col.padBinary(*text))
		if err != nil {
			return "", false, err
		}
		if length := key.prefixLengths[i]; length > 0 {
			comparisons = append(comparisons, col.prefixCondition(literal, length))
		} else {
			comparisons = append(comparisons, quote.Identifier(col.name)+" = "+literal)
		}
	}
	return strings.Join(comparisons, " AND "), hasNull, nil
}

// prefixCondition returns an SQL condition for the values whose first length characters equal those of literal. LEFT
// decides the match. The additional LIKE lets the server find the rows in the prefix index.
func (c columnInfo) prefixCondition(literal string, length int) string {
	name := quote.Identifier(c.name)
	prefix := fmt.Sprintf("LEFT(%s, %d)", literal, length)
	charLiteral := func(char rune) string { // in the column's character set, or as a byte if it has none
		if c.charset == "" {
			return fmt.Sprintf("X'%X'", char)
		}
		return fmt.Sprintf("_%s X'%X'", c.charset, char)
	}

	escaped := prefix
	for _, special := range "|%_" {
		escaped = fmt.Sprintf("REPLACE(%s, %s, CONCAT(%s, %s))", escaped, charLiteral(special), charLiteral('|'), charLiteral(special))
	}
	return fmt.Sprintf("%s LIKE CONCAT(%s, %s) ESCAPE '|' AND LEFT(%s, %d) = %s", name, escaped, charLiteral('%'), name, length, prefix)
}

// isFullImage reports whether a row image has all columns, apart from generated and hidden ones.
func (t *tableExpectations) isFullImage(image *rowlog.Image) bool {
	isRequired := func(i int) bool { return i < len(t.allColumns) && !t.allColumns[i].generated }
	return !slices.ContainsFunc(image.MissingColumns(), isRequired)
}

// padBinary restores the trailing zero bytes that the binary log omits from a fixed-length binary value. Such a value is
// given in hexadecimal, after a prefix of two characters. Values of other types are returned unchanged.
func (c columnInfo) padBinary(text string) string {
	loggedBytes := (len(text) - 2) / 2
	return text + strings.Repeat("00", max(0, c.fixedBytes-loggedBytes))
}
