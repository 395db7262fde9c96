package undo

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"resilver/config/quote"
	"resilver/config/size"
	"resilver/watchdog/mysql"
)

// Sizes of values, in bytes.
const (
	// maxComparedBytes is the size above which a value is compared by its hash.
	maxComparedBytes = 128
	// maxInlineBytes is the size above which a value is put into a variable, in pieces of pieceBytes. Written in
	// hexadecimal, a row may exceed max_allowed_packet although each of its values fits.
	maxInlineBytes = 8 << 10
	pieceBytes     = 1 << 20
	// clientPacketBytes is the default of the command-line clients' max_allowed_packet.
	clientPacketBytes = 16 << 20
)

// builder writes the parts of statements. They are exact in a session with utf8mb4, UTC and no strict mode.
type builder struct {
	maxPacket int
	// setVariable takes a statement that must run before the one that is being built.
	setVariable func(statement string) error

	variables int // those in use; the caller resets it
	largest   int // the size of the largest value or statement
	err       error
}

// valueClass groups the data types whose values are written alike.
type valueClass int

const (
	classBytes   valueClass = iota // binary strings, and MariaDB's UUID and INET types
	classNumber                    // a FLOAT is written as the DOUBLE that equals it
	classOrdinal                   // compared as a number only after a cast
	classTemporal
	classText
	classOpaque // bytes that functions accept only after a cast
	classJSON
)

func classOf(c mysql.ColumnDescription) valueClass {
	switch c.DataType {
	case "tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "float", "double":
		return classNumber
	case "enum", "set", "bit", "year":
		return classOrdinal
	case "date", "time", "datetime", "timestamp":
		return classTemporal
	case "char", "varchar", "tinytext", "text", "mediumtext", "longtext":
		return classText
	case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob", "uuid", "inet4", "inet6":
		return classBytes
	case "json":
		return classJSON
	}
	return classOpaque
}

// literal returns a value as a constant.
func (b *builder) literal(column mysql.ColumnDescription, c cell) string {
	if c.state == null {
		return "NULL"
	}
	switch classOf(column) {
	case classNumber, classOrdinal:
		return string(c.value)
	case classTemporal:
		return "'" + string(c.value) + "'"
	case classJSON:
		return b.json(c.value)
	case classText:
		return textLiteral(column.Charset, c.value)
	}
	return hexLiteral(c.value)
}

// value is like literal, but may use a variable.
func (b *builder) value(column mysql.ColumnDescription, c cell) string {
	if len(c.value) > maxInlineBytes && classOf(column) != classJSON {
		return b.variable(c.value)
	}
	return b.literal(column, c)
}

// variable returns a user variable that holds the bytes.
func (b *builder) variable(value []byte) string {
	b.variables++
	name := fmt.Sprintf("@value%d", b.variables)
	b.needPacket(len(value), b.maxPacket)

	format := "SET %s = %s"
	for piece := range slices.Chunk(value, min(pieceBytes, b.maxPacket/4)) {
		if b.err == nil {
			b.err = b.setVariable(fmt.Sprintf(format, name, hexLiteral(piece)))
		}
		format = "SET %[1]s = CONCAT(%[1]s, %s)"
	}
	return name
}

// needPacket notes that max_allowed_packet must be above a size, and fails if limit is not.
func (b *builder) needPacket(bytes, limit int) {
	const overhead = 1024
	b.largest = max(b.largest, bytes+overhead)
	switch {
	case bytes+overhead <= limit:
	case limit == b.maxPacket:
		b.err = cmp.Or(b.err, refuse(Unsupported, "a row needs a max_allowed_packet of %s; run `SET GLOBAL max_allowed_packet = %d` on this server and on the primary, and try again",
			size.Text(int64(bytes)), (bytes>>20+2)<<20))
	default:
		b.err = cmp.Or(b.err, refuse(Unsupported, "a row needs a statement of %s", size.Text(int64(bytes))))
	}
}

// statement returns text, and fails if that is too long to be sent.
func (b *builder) statement(text string) string {
	b.needPacket(len(text), min(b.maxPacket, clientPacketBytes))
	return text
}

func hexLiteral(value []byte) string { return "X'" + hex.EncodeToString(value) + "'" }

// textLiteral returns text in a column's character set. It is readable if it is the same in UTF-8, and needs no backslash,
// whose meaning depends on sql_mode.
func textLiteral(charset string, value []byte) string {
	isUTF8 := strings.HasPrefix(charset, "utf8")
	isPlain := func(r rune) bool { return unicode.IsPrint(r) && r != '\\' && (isUTF8 || r < utf8.RuneSelf) }

	text := string(value)
	if !isUTF8 && charset != "latin1" && charset != "ascii" || !utf8.ValidString(text) ||
		strings.ContainsFunc(text, func(r rune) bool { return !isPlain(r) }) {
		return hexLiteral(value)
	}
	return "'" + strings.ReplaceAll(text, "'", "''") + "'"
}

// sameValue returns the condition that a column has exactly this value, whatever its collation.
func (b *builder) sameValue(column mysql.ColumnDescription, c cell) string {
	name := quote.Identifier(column.Name)
	if c.state == null {
		return name + " IS NULL"
	}

	class := classOf(column)
	switch {
	case class == classOrdinal:
		name = "CAST(" + name + " AS UNSIGNED)"
	case class == classJSON: // as JSON, 1 would equal 1.0
		return "CAST(" + name + " AS BINARY) = CAST(" + b.json(c.value) + " AS BINARY)"
	case class == classOpaque, class == classText && len(c.value) <= maxComparedBytes:
		name = "CAST(" + name + " AS BINARY)"
	}

	if len(c.value) > maxComparedBytes {
		return fmt.Sprintf("SHA2(%s, 256) = '%x'", name, sha256.Sum256(c.value))
	}
	return name + " = " + b.literal(column, c)
}

// lookup returns the condition by which an index finds the values of some columns of r, under the given names.
func (b *builder) lookup(names []string, t *table, columns []int, r row) string {
	var terms []string
	for n, i := range columns {
		terms = append(terms, quote.Identifier(names[n])+" = "+b.literal(t.Columns[i], r[i]))
	}
	return strings.Join(terms, " AND ")
}

func (b *builder) byKey(t *table, r row) string { return b.lookup(t.namesOf(t.key), t, t.key, r) }

// match returns the condition that selects exactly the row r, or with keyOnly any row that has exactly its key.
func (b *builder) match(t *table, r row, keyOnly bool) string {
	terms := []string{b.byKey(t, r)}
	for i, column := range t.Columns {
		isKey, class := slices.Contains(t.key, i), classOf(column)
		isCompared := isKey && class != classText && class != classOrdinal
		if r[i].state != unknown && !isCompared && (isKey || !keyOnly) {
			terms = append(terms, b.sameValue(column, r[i]))
		}
	}
	return strings.Join(terms, " AND ")
}

// isReversed returns the condition that a row is as it was before the change. lock is appended to the subquery.
func (b *builder) isReversed(c *change, lock string) string {
	from := "EXISTS (SELECT 1 FROM " + quoteTable(c.table.TableName) + " WHERE "
	if c.before == nil {
		return "NOT " + from + b.match(c.table, c.after, true) + lock + ")"
	}
	return from + b.match(c.table, c.before, false) + lock + ")"
}

// childRows returns the FROM and WHERE clauses that find the other rows that reference the row r through key.
func (b *builder) childRows(t *table, key foreignKey, r row) string {
	text := "FROM " + quoteTable(key.Child) + " WHERE " + b.lookup(key.ChildColumns, t, key.own, r)
	if key.Child == t.TableName {
		text += " AND NOT (" + b.byKey(t, r) + ")"
	}
	return text
}

// label names the changed row for the operator, as in "shop.orders id=7".
func (c *change) label() string {
	const maxValueRunes = 40
	r := c.before
	if r == nil {
		r = c.after
	}

	var parts []string
	for _, i := range c.table.key {
		column := c.table.Columns[i]
		value := new(builder).literal(column, cell{known, r[i].value[:min(len(r[i].value), maxComparedBytes)]})
		if runes := []rune(value); len(runes) > maxValueRunes {
			value = string(runes[:maxValueRunes]) + "..."
		}
		parts = append(parts, column.Name+"="+value)
	}
	return quote.Line(c.table.String() + " " + strings.Join(parts, ", "))
}
