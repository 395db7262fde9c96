package mysql

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// tableLayout is what of a table its checksum is made from.
type tableLayout struct {
	model.TableName
	hash    string   // the function's name, and what goes with it
	hashed  string   // an expression: the hash of a row
	length  int      // of a row, about
	columns []column // all that are stored and can be written to
	key     []column // none: the table is one chunk
	shape   string
	rows    int // in a chunk
}

// What a chunk holds, about, and the bounds of its number of rows.
const (
	chunkBytes  = 8 << 20
	minRows     = 1
	maxRows     = 20000
	wholeBytes  = 64 << 20 // a table without a usable key is compared up to this size
	defaultRows = 1000     // where the server knows no length of a row
)

// noKey says why a table that is too large for one chunk is left out.
const noKey = "larger than 64 MiB, with no primary key usable for chunking"

// layoutAfter is layoutOf for ranges of tables, one after the other: of the same table it
// is not read again, which takes MariaDB longer than a small range.
func (ss *session) layoutAfter(ctx context.Context, last *tableLayout, t model.TableName, hash string) (*tableLayout, error) {
	if last != nil && last.TableName == t && last.hash == hash {
		return last, nil
	}
	return ss.layoutOf(ctx, t, hash)
}

// showKeys has information_schema list a key that MySQL has generated, whatever the server is set
// to. Who asks by an older hash does not see it either.
func (ss *session) showKeys(ctx context.Context, hash string) error {
	if ss.version.flavor != flavorMySQL {
		return nil
	}
	value := "ON"
	if hash != model.HashCRC {
		value = "@@GLOBAL.show_gipk_in_create_table_and_information_schema"
	}
	return ss.exec(ctx, changeTimeout, "set the visibility of generated primary keys", "SET SESSION show_gipk_in_create_table_and_information_schema = "+value)
}

// layoutOf reads a table's columns, as who asks by a hash knows them. It names the table in each part of the join: without,
// MariaDB opens all that there are. A table that is not there is an error of
// the server's number 1146, as a statement would get.
func (ss *session) layoutOf(ctx context.Context, t model.TableName, hash string) (*tableLayout, error) {
	if err := ss.showKeys(ctx, hash); err != nil {
		return nil, err
	}
	rows, err := ss.query(ctx, "read the columns of a table", `SELECT c.COLUMN_NAME AS name, LOWER(c.DATA_TYPE) AS kind, c.COLUMN_TYPE AS type,
			COALESCE(c.CHARACTER_SET_NAME, '') AS charset, c.IS_NULLABLE AS nullable, UPPER(c.EXTRA) LIKE '%VIRTUAL GENERATED%' AS computed,
			COALESCE(c.GENERATION_EXPRESSION, '') <> '' AS made,
			k.SEQ_IN_INDEX AS place, k.SUB_PART AS part, COALESCE(t.AVG_ROW_LENGTH, 0) AS length
		FROM information_schema.TABLES AS t JOIN information_schema.COLUMNS AS c ON c.TABLE_SCHEMA = ? AND c.TABLE_NAME = ?
		LEFT JOIN information_schema.STATISTICS AS k ON k.TABLE_SCHEMA = ? AND k.TABLE_NAME = ?
			AND k.COLUMN_NAME = c.COLUMN_NAME AND k.INDEX_NAME = 'PRIMARY'
		WHERE t.TABLE_SCHEMA = ? AND t.TABLE_NAME = ? AND t.TABLE_TYPE = 'BASE TABLE'
			AND t.TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') ORDER BY c.ORDINAL_POSITION`, t.Schema, t.Table, t.Schema, t.Table, t.Schema, t.Table)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, errNoTable
	}
	l := &tableLayout{TableName: t, hash: hash, rows: defaultRows}
	var slow, fast, shape []string
	places, usable := map[int]column{}, true
	for _, r := range rows {
		k := columnOf(r.text("name"), r.text("kind"), r.text("type"), r.text("charset"))
		if n := r.int("length"); n > 0 {
			l.rows, l.length = min(max(chunkBytes/n, minRows), maxRows), n
		}
		if place := r.int("place"); place > 0 {
			usable = usable && k.ordered(hash) && r.null("part") && charsetName.MatchString(r.text("charset"))
			places[place] = k
		}
		shape = append(shape, fmt.Sprintf("%q %q %q %s", k.name, r.text("type"), r.text("charset"), r.text("place")))
		if !r.yes("computed") { // nothing is stored of it
			slow, fast = append(slow, expression(k.name, r.text("kind"))), append(fast, k.parts(r.yes("nullable"))...)
		}
		if !r.yes("made") {
			l.columns = append(l.columns, k)
		}
	}
	for i := 1; usable && i <= len(places); i++ {
		l.key = append(l.key, places[i])
	}
	sum := sha256.Sum256([]byte(strings.Join(shape, "\n")))
	l.shape = hex.EncodeToString(sum[:8])
	// Twice: the sum of two rows would often stay the same where they have exchanged a value.
	// A changed row keeps its 32 bits once in four billion times.
	l.hashed = "CRC32(CRC32(CONCAT_WS('#', " + strings.Join(fast, ", ") + ")))"
	if hash == "" {
		l.hashed = "CAST(CONV(LEFT(SHA2(CONCAT(" + strings.Join(slow, ", ") + "), 256), 16), 16, 10) AS UNSIGNED)"
	}
	return l, rows.err()
}

// bound is the condition that a row lies beyond a key: behind it with ">",
// before it with "<", itself included with "<=". The first comparison alone
// says it again for the optimizer, which finds no range in the rest.
func (l *tableLayout) bound(sign string, key model.Key) (string, error) {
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
			first = k.compared(strict+"=", v)
		}
		compare := strict
		if i == len(key)-1 {
			compare = sign
		}
		any = append(any, "("+equal+k.compared(compare, v)+")")
		equal += quote.Identifier(k.name) + " = " + v + " AND "
	}
	if len(any) == 1 {
		return any[0], nil
	}
	return "(" + first + " AND (" + strings.Join(any, " OR ") + "))", nil
}

// where is the condition of a range of keys, and the index that it goes by.
func (l *tableLayout) where(after, upto model.Key) (string, error) {
	var all []string
	for _, b := range []struct {
		sign string
		key  model.Key
	}{{">", after}, {"<=", upto}} {
		if b.key == nil {
			continue
		}
		c, err := l.bound(b.sign, b.key)
		if err != nil {
			return "", err
		}
		all = append(all, c)
	}
	out := l.from()
	if len(all) > 0 {
		out += " WHERE " + strings.Join(all, " AND ")
	}
	return out, nil
}

func (l *tableLayout) from() string {
	out := " FROM " + quote.Identifier(l.Schema) + "." + quote.Identifier(l.Table)
	if len(l.key) > 0 {
		out += " FORCE INDEX (PRIMARY)"
	}
	return out
}

// list joins the key's columns, each as of says.
func (l *tableLayout) list(of func(i int, k column) string) string {
	out := make([]string, 0, len(l.key))
	for i, k := range l.key {
		out = append(out, of(i, k))
	}
	return strings.Join(out, ", ")
}

func (l *tableLayout) ascending() string {
	return l.list(func(_ int, k column) string { return quote.Identifier(k.name) })
}

// keys selects the key's columns as k0, k1 and so on.
func (l *tableLayout) keys() string {
	return l.list(func(i int, k column) string { return fmt.Sprintf("%s AS k%d", k.reads(), i) })
}

// keyOf reads what keys selected.
func (l *tableLayout) keyOf(r *row) (model.Key, error) {
	key := make(model.Key, 0, len(l.key))
	for i, k := range l.key {
		key = append(key, r.text(fmt.Sprintf("k%d", i)))
		if _, err := k.literal(key[i]); err != nil {
			return nil, err
		}
	}
	return slices.Clip(key), r.err()
}
