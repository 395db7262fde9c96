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
	kindUnknown     valueKind = iota // of a type that is not known here
	kindExactNumber                  // and decimals
	kindTemporal
	kindBinary
	kindChar
	kindFloat
	kindEnumOrBits // known by a number
	kindUUIDOrInet // MariaDB's addresses and uuids
	// What follows makes no key that has its order.
	kindBlob
	kindSpatial // geometries and vectors: bytes for which functions want a cast
	kindText
	kindJSON
)

// column is one that is stored.
type column struct {
	name        string
	kind        valueKind
	charset     string // of texts
	enumMembers int    // of an ENUM
}

var dataTypesByKind = map[valueKind][]string{
	kindExactNumber: {"tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "year"},
	kindTemporal:    {"date", "datetime", "timestamp", "time"},
	kindBinary:      {"binary", "varbinary"},
	kindChar:        {"char", "varchar"},
	kindBlob:        {"tinyblob", "blob", "mediumblob", "longblob"},
	kindSpatial:     {"geometry", "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon", "geometrycollection", "geomcollection", "vector"},
	kindFloat:       {"float", "double"},
	kindEnumOrBits:  {"enum", "set", "bit"},
	kindText:        {"tinytext", "text", "mediumtext", "longtext"},
	kindJSON:        {"json"},
	kindUUIDOrInet:  {"uuid", "inet4", "inet6"},
}

// newColumn is one of a type as information_schema has it.
func newColumn(name, kind, whole, charset string) column {
	c := column{name: name, charset: charset}
	for k, names := range dataTypesByKind {
		if slices.Contains(names, kind) {
			c.kind = k
		}
	}
	if kind == "enum" { // a comma in a member's name stands between quotes
		for i, part := range strings.Split(whole, "'") {
			c.enumMembers += (i + 1) % 2 * strings.Count(part, ",")
		}
		c.enumMembers++
	}
	return c
}

// isUsableAsKey says that keys can be walked along by it. The release before knows fewer kinds.
func (c column) isUsableAsKey(hash string) bool {
	return c.kind >= kindExactNumber && (c.kind <= kindChar || hash == model.HashCRC && c.kind <= kindUUIDOrInet)
}

// maxListedEnumMembers is where a list of them takes longer than to read on.
const maxListedEnumMembers = 1000

// comparison is a condition by the column's order. The optimizer finds ranges of an ENUM only where
// its values are named one by one.
func (c column) comparison(sign, literal string) string {
	is := quote.Identifier(c.name) + " " + sign + " " + literal
	at, err := strconv.Atoi(literal)
	if c.enumMembers == 0 || c.enumMembers > maxListedEnumMembers || err != nil {
		return is
	}
	var all []string
	for n := range c.enumMembers + 1 { // 0 is a value that is none of them
		if n == at && strings.HasSuffix(sign, "=") || n < at && sign[0] == '<' || n > at && sign[0] == '>' {
			all = append(all, strconv.Itoa(n))
		}
	}
	if len(all) == 0 {
		return "FALSE"
	}
	return quote.Identifier(c.name) + " IN (" + strings.Join(all, ", ") + ")"
}

// hashInputs are expressions that tell the column's value from all others: a FLOAT is shown
// rounded, an ENUM is also known by an empty text, and texts are equal by their collation
// when their bytes are not. A long one is hashed, so that no expression is larger than the
// server allows (max_allowed_packet). Joined, they can be told apart: a text has its length
// before it, and a column that may be NULL says so.
func (c column) hashInputs(nullable bool) (out []string) {
	name := quote.Identifier(c.name)
	if nullable {
		out = append(out, "ISNULL("+name+")")
	}
	switch c.kind {
	case kindFloat:
		return append(out, "CAST("+name+" AS DOUBLE)")
	case kindEnumOrBits: // with + 0 a SET of more than 53 would be rounded
		return append(out, "CAST("+name+" AS UNSIGNED)")
	case kindExactNumber, kindTemporal:
		return append(out, name)
	case kindChar:
		return append(out, "LENGTH("+name+")", "CAST("+name+" AS BINARY)")
	case kindBinary:
		return append(out, "LENGTH("+name+")", name)
	case kindBlob, kindText:
		return append(out, "LENGTH("+name+")", "CRC32("+name+")")
	case kindJSON:
		return append(out, "CRC32("+name+")")
	}
	return append(out, "CRC32(CAST("+name+" AS BINARY))") // and MariaDB's own types
}

var (
	charsetPattern    = regexp.MustCompile(`^[a-z0-9_]*$`)
	numberPattern     = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)
	floatPattern      = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?(e[+-]?[0-9]+)?$`)
	temporalPattern   = regexp.MustCompile(`^-?[0-9][0-9:. -]*$`)
	uuidOrInetPattern = regexp.MustCompile(`^([0-9a-f:.-]*|0x([0-9A-F]{2})*)$`) // a log has their bytes
	hexPattern        = regexp.MustCompile(`^0x([0-9A-F]{2})*$`)
)

// lossyJSONPrefix begins JSON that would become another if it were written as a text: with
// dates, bytes, or decimals that end in a zero.
const lossyJSONPrefix = "typed "

// selectExpr is an expression that writes the column's value as a Key, or a row, has it.
func (c column) selectExpr() string {
	name := quote.Identifier(c.name)
	switch c.kind {
	case kindBinary, kindBlob, kindSpatial, kindChar, kindText:
		return "CONCAT('0x', HEX(" + name + "))"
	case kindJSON:
		text := "CAST(" + name + " AS CHAR)"
		again := "CAST(" + text + " AS JSON)"
		return "CONCAT(IF(" + again + " = " + name + " AND BINARY CAST(" + again + " AS CHAR) = BINARY " + text + ", '', '" + lossyJSONPrefix + "'), '0x', HEX(" + text + "))"
	case kindFloat: // a FLOAT is shown rounded, and a text of 22 digits cuts a DOUBLE
		return name + " * 1e0"
	case kindEnumOrBits: // with + 0 a SET of many would be rounded
		name = "CAST(" + name + " AS UNSIGNED)"
	}
	return "CAST(" + name + " AS CHAR)"
}

// literal is such a value in a statement. What came from another node is no part of
// one unless it is what it should be.
func (c column) literal(value string) (string, error) {
	if c.kind == kindJSON {
		value = strings.TrimPrefix(value, lossyJSONPrefix)
	}
	form := map[valueKind]*regexp.Regexp{kindExactNumber: numberPattern, kindEnumOrBits: numberPattern, kindFloat: floatPattern, kindTemporal: temporalPattern, kindUUIDOrInet: uuidOrInetPattern,
		kindBinary: hexPattern, kindBlob: hexPattern, kindSpatial: hexPattern, kindChar: hexPattern, kindText: hexPattern, kindJSON: hexPattern}[c.kind]
	if form == nil || !form.MatchString(value) {
		return "", fmt.Errorf("%q is not a valid value for column %s", value, c.name)
	}
	digits := strings.TrimPrefix(value, "0x")
	switch c.kind {
	case kindFloat:
		if value == "-0" { // alone a whole number, which has no such zero
			value = "-0e0"
		}
	case kindBinary, kindBlob, kindSpatial:
		return "X'" + digits + "'", nil
	case kindTemporal, kindUUIDOrInet:
		if digits != value {
			return "X'" + digits + "'", nil
		}
		return "'" + value + "'", nil
	case kindChar, kindText:
		return "_" + c.charset + textLiteral(c.charset, digits), nil
	case kindJSON:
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

// sha256HashInput is what a column adds to the sum without a name, by which sidecars of the
// release before compare. The other is column.hashInputs.
func sha256HashInput(name, kind string) string {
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
