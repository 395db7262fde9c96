package mysql

import (
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// tableLayout is what of a table its checksum is made from.
type tableLayout struct {
	model.TableName
	hash            string   // the function's name, and what goes with it
	rowHashExpr     string   // an expression: the hash of a row
	avgRowBytes     int      // of a row, about
	columns         []column // all that are stored and can be written to
	key             []column // none: the table is one chunk
	columnSignature string
	chunkRows       int // in a chunk
}

// What a chunk holds, about, and the bounds of its number of rows.
const (
	chunkBytes           = 8 << 20
	minChunkRows         = 1
	maxChunkRows         = 20000
	maxKeylessTableBytes = 64 << 20 // a table without a usable key is compared up to this size
	defaultChunkRows     = 1000     // where the server knows no length of a row
)

// reasonNoUsableKey says why a table that is too large for one chunk is left out.
const reasonNoUsableKey = "larger than 64 MiB, with no primary key usable for chunking"

// boundCondition is the condition that a row lies beyond a key: behind it with ">",
// before it with "<", itself included with "<=". The first comparison alone
// says it again for the optimizer, which finds no range in the rest.
func (l *tableLayout) boundCondition(sign string, key model.Key) (string, error) {
	if len(key) == 0 || len(key) > len(l.key) {
		return "", fmt.Errorf("a key of %s has up to %d columns, not %d: %w", l.TableName, len(l.key), len(key), model.ErrPrimaryKeyChanged)
	}
	strict := sign[:1]
	var any []string
	equal, first := "", ""
	for i, value := range key {
		v, err := l.key[i].literal(value)
		if err != nil {
			return "", fmt.Errorf("%s: %w: %w", l.TableName, model.ErrPrimaryKeyChanged, err)
		}
		k := l.key[i]
		if i == 0 {
			first = k.comparison(strict+"=", v)
		}
		compare := strict
		if i == len(key)-1 {
			compare = sign
		}
		any = append(any, "("+equal+k.comparison(compare, v)+")")
		equal += quote.Identifier(k.name) + " = " + v + " AND "
	}
	if len(any) == 1 {
		return any[0], nil
	}
	return "(" + first + " AND (" + strings.Join(any, " OR ") + "))", nil
}

// fromRangeClause is the condition of a range of keys, and the index that it goes by.
func (l *tableLayout) fromRangeClause(after, upto model.Key) (string, error) {
	var all []string
	for _, b := range []struct {
		sign string
		key  model.Key
	}{{">", after}, {"<=", upto}} {
		if b.key == nil {
			continue
		}
		c, err := l.boundCondition(b.sign, b.key)
		if err != nil {
			return "", err
		}
		all = append(all, c)
	}
	out := l.fromClause()
	if len(all) > 0 {
		out += " WHERE " + strings.Join(all, " AND ")
	}
	return out, nil
}

func (l *tableLayout) fromClause() string {
	out := " FROM " + quote.Identifier(l.Schema) + "." + quote.Identifier(l.Table)
	if len(l.key) > 0 {
		out += " FORCE INDEX (PRIMARY)"
	}
	return out
}

// joinKeyColumns joins the key's columns, each as of says.
func (l *tableLayout) joinKeyColumns(of func(i int, k column) string) string {
	out := make([]string, 0, len(l.key))
	for i, k := range l.key {
		out = append(out, of(i, k))
	}
	return strings.Join(out, ", ")
}

func (l *tableLayout) ascendingOrder() string {
	return l.joinKeyColumns(func(_ int, k column) string { return quote.Identifier(k.name) })
}

// keySelectList selects the key's columns as k0, k1 and so on.
func (l *tableLayout) keySelectList() string {
	return l.joinKeyColumns(func(i int, k column) string { return fmt.Sprintf("%s AS k%d", k.selectExpr(), i) })
}

// scanKey reads what keys selected.
func (l *tableLayout) scanKey(r *row) (model.Key, error) {
	key := make(model.Key, 0, len(l.key))
	for i, k := range l.key {
		key = append(key, r.text(fmt.Sprintf("k%d", i)))
		if _, err := k.literal(key[i]); err != nil {
			return nil, err
		}
	}
	return slices.Clip(key), r.err()
}
