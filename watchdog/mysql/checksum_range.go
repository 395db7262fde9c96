package mysql

import (
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// tableLayout holds what is needed to split a table into chunks and to compute their checksums.
type tableLayout struct {
	model.TableName
	rowHashExpr     string   // the SQL expression that hashes one row
	avgRowBytes     int      // the server's estimate
	columns         []column // all except generated columns
	key             []column // the primary key; empty if it is missing or unusable, and the table is then one chunk
	columnSignature string   // a hash of the column definitions and the primary key
	chunkRows       int      // the number of rows in a full chunk
}

const (
	chunkBytes           = 8 << 20 // the approximate size of a chunk
	minChunkRows         = 1
	maxChunkRows         = 20000
	defaultChunkRows     = 1000     // used if the server has no estimate of the row size
	maxKeylessTableBytes = 64 << 20 // a table without a usable key is compared up to this size
)

// reasonNoUsableKey explains why a table that is too large for a single chunk is skipped.
const reasonNoUsableKey = "larger than 64 MiB, with no primary key usable for chunking"

// boundCondition returns the SQL condition that compares a row's primary key with key, which may be a prefix. The
// operator is ">", "<" or "<=". For ">" and a key of two columns, the result has this form:
//
//	(a >= 1 AND ((a > 1) OR (a = 1 AND b > 2)))
//
// The first comparison is redundant, but the optimizer finds no index range without it.
func (l *tableLayout) boundCondition(operator string, key model.Key) (string, error) {
	if len(key) == 0 || len(key) > len(l.key) {
		return "", fmt.Errorf("a key of %s has up to %d columns, not %d: %w",
			l.TableName, len(l.key), len(key), model.ErrPrimaryKeyChanged)
	}

	strictOperator := operator[:1]
	var alternatives []string
	var rangeHint, earlierColumnsEqual string
	for i, value := range key {
		col := l.key[i]
		literal, err := col.literal(value)
		if err != nil {
			return "", fmt.Errorf("%s: %w: %w", l.TableName, model.ErrPrimaryKeyChanged, err)
		}

		if i == 0 {
			rangeHint = col.comparison(strictOperator+"=", literal)
		}
		columnOperator := strictOperator
		if i == len(key)-1 {
			columnOperator = operator
		}
		alternatives = append(alternatives, "("+earlierColumnsEqual+col.comparison(columnOperator, literal)+")")
		earlierColumnsEqual += quote.Identifier(col.name) + " = " + literal + " AND "
	}

	if len(alternatives) == 1 {
		return alternatives[0], nil
	}
	return "(" + rangeHint + " AND (" + strings.Join(alternatives, " OR ") + "))", nil
}

// fromRangeClause returns the FROM and WHERE clauses for the rows with after < key <= upto. A nil bound is open.
func (l *tableLayout) fromRangeClause(after, upto model.Key) (string, error) {
	bounds := []struct {
		operator string
		key      model.Key
	}{{">", after}, {"<=", upto}}

	var conditions []string
	for _, bound := range bounds {
		if bound.key == nil {
			continue
		}
		condition, err := l.boundCondition(bound.operator, bound.key)
		if err != nil {
			return "", err
		}
		conditions = append(conditions, condition)
	}

	clause := l.fromClause()
	if len(conditions) > 0 {
		clause += " WHERE " + strings.Join(conditions, " AND ")
	}
	return clause, nil
}

// fromClause returns the FROM clause for the table, with a leading space. It adds FORCE INDEX (PRIMARY) if the table is
// read in chunks by its primary key.
func (l *tableLayout) fromClause() string {
	clause := " FROM " + quote.Identifier(l.Schema) + "." + quote.Identifier(l.Table)
	if len(l.key) > 0 {
		clause += " FORCE INDEX (PRIMARY)"
	}
	return clause
}

// joinKeyColumns formats each column of the primary key, and joins the results with commas.
func (l *tableLayout) joinKeyColumns(format func(i int, col column) string) string {
	parts := make([]string, 0, len(l.key))
	for i, col := range l.key {
		parts = append(parts, format(i, col))
	}
	return strings.Join(parts, ", ")
}

// ascendingOrder returns the ORDER BY list that sorts rows by the primary key.
func (l *tableLayout) ascendingOrder() string {
	return l.joinKeyColumns(func(_ int, col column) string { return quote.Identifier(col.name) })
}

// descendingOrder returns the ORDER BY list that sorts rows by the primary key, highest first.
func (l *tableLayout) descendingOrder() string {
	return l.joinKeyColumns(func(_ int, col column) string { return quote.Identifier(col.name) + " DESC" })
}

// keySelectList returns a select list of the primary key's columns, with the aliases k0, k1 and so on.
func (l *tableLayout) keySelectList() string {
	return l.joinKeyColumns(func(i int, col column) string { return fmt.Sprintf("%s AS k%d", col.selectExpr(), i) })
}

// scanKey reads a primary key from a row that was selected with keySelectList. It fails if a value cannot be converted
// to an SQL literal, because later statements use the key as a bound.
func (l *tableLayout) scanKey(r *row) (model.Key, error) {
	key := make(model.Key, 0, len(l.key))
	for i, col := range l.key {
		key = append(key, r.text(fmt.Sprintf("k%d", i)))
		if _, err := col.literal(key[i]); err != nil {
			return nil, err
		}
	}
	return slices.Clip(key), r.err()
}
