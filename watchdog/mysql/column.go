package mysql

import (
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// valueKind is how the values of a column are written: as text that says all of them,
// and that becomes a literal of the same value.
type valueKind int

const (
	unknownKind valueKind = iota // of a type that is not known here
	wholeNumber                  // and decimals
	timeValue
	byteValue
	textValue
	floatValue
	codeValue // known by a number
	wordValue // MariaDB's addresses and uuids
	// What follows makes no key that has its order.
	blobValue
	shapeValue // geometries and vectors: bytes for which functions want a cast
	longText
	jsonValue
)

// column is one that is stored.
type column struct {
	name    string
	kind    valueKind
	charset string // of texts
	members int    // of an ENUM
}

var valueKinds = map[valueKind][]string{
	wholeNumber: {"tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "year"},
	timeValue:   {"date", "datetime", "timestamp", "time"},
	byteValue:   {"binary", "varbinary"},
	textValue:   {"char", "varchar"},
	blobValue:   {"tinyblob", "blob", "mediumblob", "longblob"},
	shapeValue:  {"geometry", "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon", "geometrycollection", "geomcollection", "vector"},
	floatValue:  {"float", "double"},
	codeValue:   {"enum", "set", "bit"},
	longText:    {"tinytext", "text", "mediumtext", "longtext"},
	jsonValue:   {"json"},
	wordValue:   {"uuid", "inet4", "inet6"},
}

// columnOf is one of a type as information_schema has it.
func columnOf(name, kind, whole, charset string) column {
	c := column{name: name, charset: charset}
	for k, names := range valueKinds {
		if slices.Contains(names, kind) {
			c.kind = k
		}
	}
	if kind == "enum" { // a comma in a member's name stands between quotes
		for i, part := range strings.Split(whole, "'") {
			c.members += (i + 1) % 2 * strings.Count(part, ",")
		}
		c.members++
	}
	return c
}

// ordered says that keys can be walked along by it. The release before knows fewer kinds.
func (c column) ordered(hash string) bool {
	return c.kind >= wholeNumber && (c.kind <= textValue || hash == model.HashCRC && c.kind <= wordValue)
}

// manyMembers is where a list of them takes longer than to read on.
const manyMembers = 1000

// compared is a condition by the column's order. The optimizer finds ranges of an ENUM only where
// its values are named one by one.
func (c column) compared(sign, literal string) string {
	is := quote.Identifier(c.name) + " " + sign + " " + literal
	at, err := strconv.Atoi(literal)
	if c.members == 0 || c.members > manyMembers || err != nil {
		return is
	}
	var all []string
	for n := range c.members + 1 { // 0 is a value that is none of them
		if n == at && strings.HasSuffix(sign, "=") || n < at && sign[0] == '<' || n > at && sign[0] == '>' {
			all = append(all, strconv.Itoa(n))
		}
	}
	if len(all) == 0 {
		return "FALSE"
	}
	return quote.Identifier(c.name) + " IN (" + strings.Join(all, ", ") + ")"
}

// parts are expressions that tell the column's value from all others: a FLOAT is shown
// rounded, an ENUM is also known by an empty text, and texts are equal by their collation
// when their bytes are not. A long one is hashed, so that no expression is larger than the
// server allows (max_allowed_packet). Joined, they can be told apart: a text has its length
// before it, and a column that may be NULL says so.
func (c column) parts(nullable bool) (out []string) {
	name := quote.Identifier(c.name)
	if nullable {
		out = append(out, "ISNULL("+name+")")
	}
	switch c.kind {
	case floatValue:
		return append(out, "CAST("+name+" AS DOUBLE)")
	case codeValue: // with + 0 a SET of more than 53 would be rounded
		return append(out, "CAST("+name+" AS UNSIGNED)")
	case wholeNumber, timeValue:
		return append(out, name)
	case textValue:
		return append(out, "LENGTH("+name+")", "CAST("+name+" AS BINARY)")
	case byteValue:
		return append(out, "LENGTH("+name+")", name)
	case blobValue, longText:
		return append(out, "LENGTH("+name+")", "CRC32("+name+")")
	case jsonValue:
		return append(out, "CRC32("+name+")")
	}
	return append(out, "CRC32(CAST("+name+" AS BINARY))") // and MariaDB's own types
}

var (
	charsetName = regexp.MustCompile(`^[a-z0-9_]*$`)
	numberText  = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)
	floatText   = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?(e[+-]?[0-9]+)?$`)
	timeText    = regexp.MustCompile(`^-?[0-9][0-9:. -]*$`)
	wordText    = regexp.MustCompile(`^([0-9a-f:.-]*|0x([0-9A-F]{2})*)$`) // a log has their bytes
	hexText     = regexp.MustCompile(`^0x([0-9A-F]{2})*$`)
)

// beyondText begins JSON that would become another if it were written as a text: with
// dates, bytes, or decimals that end in a zero.
const beyondText = "typed "

// reads is an expression that writes the column's value as a Key, or a row, has it.
func (c column) reads() string {
	name := quote.Identifier(c.name)
	switch c.kind {
	case byteValue, blobValue, shapeValue, textValue, longText:
		return "CONCAT('0x', HEX(" + name + "))"
	case jsonValue:
		text := "CAST(" + name + " AS CHAR)"
		again := "CAST(" + text + " AS JSON)"
		return "CONCAT(IF(" + again + " = " + name + " AND BINARY CAST(" + again + " AS CHAR) = BINARY " + text + ", '', '" + beyondText + "'), '0x', HEX(" + text + "))"
	case floatValue: // a FLOAT is shown rounded, and a text of 22 digits cuts a DOUBLE
		return name + " * 1e0"
	case codeValue: // with + 0 a SET of many would be rounded
		name = "CAST(" + name + " AS UNSIGNED)"
	}
	return "CAST(" + name + " AS CHAR)"
}

// literal is such a value in a statement. What came from another node is no part of
// one unless it is what it should be.
func (c column) literal(value string) (string, error) {
	if c.kind == jsonValue {
		value = strings.TrimPrefix(value, beyondText)
	}
	form := map[valueKind]*regexp.Regexp{wholeNumber: numberText, codeValue: numberText, floatValue: floatText, timeValue: timeText, wordValue: wordText,
		byteValue: hexText, blobValue: hexText, shapeValue: hexText, textValue: hexText, longText: hexText, jsonValue: hexText}[c.kind]
	if form == nil || !form.MatchString(value) {
		return "", fmt.Errorf("%q is not a valid value for column %s", value, c.name)
	}
	digits := strings.TrimPrefix(value, "0x")
	switch c.kind {
	case floatValue:
		if value == "-0" { // alone a whole number, which has no such zero
			value = "-0e0"
		}
	case byteValue, blobValue, shapeValue:
		return "X'" + digits + "'", nil
	case timeValue, wordValue:
		if digits != value {
			return "X'" + digits + "'", nil
		}
		return "'" + value + "'", nil
	case textValue, longText:
		return "_" + c.charset + textLiteral(c.charset, digits), nil
	case jsonValue:
		return "_utf8mb4" + textLiteral("utf8mb4", digits), nil
	}
	return value, nil
}

// textLiteral can be read where the text is plain, and every character one byte.
func textLiteral(charset, digits string) string {
	b, err := hex.DecodeString(digits)
	plain := err == nil && (strings.HasPrefix(charset, "utf8") || charset == "latin1" || charset == "ascii")
	for _, c := range b {
		plain = plain && c >= ' ' && c <= '~' && c != '\'' && c != '\\'
	}
	if !plain {
		return " X'" + digits + "'"
	}
	return "'" + string(b) + "'"
}

// expression is what a column adds to the sum without a name, by which sidecars of the
// release before compare. The other is column.parts.
func expression(name, kind string) string {
	c := quote.Identifier(name)
	switch kind {
	case "float":
		c = "CAST(" + c + " AS DOUBLE)"
	case "enum", "set", "bit": // with + 0 a SET of more than 53 would be rounded
		c = "CAST(" + c + " AS UNSIGNED)"
	case "char", "varchar":
		c = "CAST(" + c + " AS BINARY)"
	case "tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "double", "date", "datetime", "timestamp", "time", "year", "binary", "varbinary":
	case "tinyblob", "blob", "mediumblob", "longblob", "tinytext", "text", "mediumtext", "longtext", "json":
		c = "SHA2(" + c + ", 256)"
	default: // geometries, vectors, and MariaDB's own types
		c = "SHA2(CAST(" + c + " AS BINARY), 256)"
	}
	return "IF(" + quote.Identifier(name) + " IS NULL, 'n', CONCAT(LENGTH(" + c + "), ':', " + c + "))"
}
