package mysql

import (
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
)

// valueKind groups the column types whose values are handled alike. The kind decides how a value is read as text
// without loss, and how that text becomes an SQL literal of the same value.
type valueKind int

// The order matters to column.isUsableAsKey.
const (
	kindUnknown     valueKind = iota // a type that resilver does not know
	kindExactNumber                  // integers, DECIMAL and YEAR
	kindTemporal
	kindBinary
	kindChar
	kindFloat
	kindEnumOrBits // ENUM, SET and BIT, which are handled as their numeric value
	kindUUIDOrInet // MariaDB's UUID, INET4 and INET6

	// Tables cannot be split into chunks by a key of the following kinds.
	kindBlob
	kindSpatial // geometries and vectors: bytes that SQL functions accept only with a cast
	kindText
	kindJSON
)

// column describes a column of a table.
type column struct {
	name        string
	kind        valueKind
	charset     string // empty unless the column holds text
	enumMembers int    // the number of members of an ENUM; otherwise 0
}

var dataTypesByKind = map[valueKind][]string{
	kindExactNumber: {"tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "year"},
	kindTemporal:    {"date", "datetime", "timestamp", "time"},
	kindBinary:      {"binary", "varbinary"},
	kindChar:        {"char", "varchar"},
	kindBlob:        {"tinyblob", "blob", "mediumblob", "longblob"},
	kindSpatial: {"geometry", "point", "linestring", "polygon",
		"multipoint", "multilinestring", "multipolygon", "geometrycollection", "geomcollection", "vector"},
	kindFloat:      {"float", "double"},
	kindEnumOrBits: {"enum", "set", "bit"},
	kindText:       {"tinytext", "text", "mediumtext", "longtext"},
	kindJSON:       {"json"},
	kindUUIDOrInet: {"uuid", "inet4", "inet6"},
}

// newColumn describes a column by its DATA_TYPE ("enum") and COLUMN_TYPE ("enum('a','b')") in information_schema.
func newColumn(name, dataType, columnType, charset string) column {
	col := column{name: name, charset: charset}
	for kind, dataTypes := range dataTypesByKind {
		if slices.Contains(dataTypes, dataType) {
			col.kind = kind
		}
	}
	if dataType == "enum" {
		col.enumMembers = countEnumMembers(columnType)
	}
	return col
}

// countEnumMembers counts the members of a type such as "enum('a','b,c')". A comma within quotes is part of a name.
func countEnumMembers(columnType string) int {
	members := 1
	for i, part := range strings.Split(columnType, "'") {
		if outsideQuotes := i%2 == 0; outsideQuotes {
			members += strings.Count(part, ",")
		}
	}
	return members
}

// isUsableAsKey reports whether a table can be split into chunks (ranges of rows) by this column. The kind
// constants are ordered so that the usable types form one range.
func (c column) isUsableAsKey() bool {
	return c.kind >= kindExactNumber && c.kind <= kindUUIDOrInet
}

// maxListedEnumMembers is the size of an ENUM above which listing its values in a condition costs more than scanning
// the rows.
const maxListedEnumMembers = 1000

// comparison returns the SQL condition "column operator literal", for the operators <, <=, > and >=. For an ENUM it
// lists the matching values instead, because the optimizer finds index ranges of an ENUM only in that form.
func (c column) comparison(operator, literal string) string {
	name := quote.Identifier(c.name)
	bound, err := strconv.Atoi(literal)
	if c.enumMembers == 0 || c.enumMembers > maxListedEnumMembers || err != nil {
		return name + " " + operator + " " + literal
	}

	var matching []string
	for n := range c.enumMembers + 1 { // members count from 1, and 0 is the value that stands for an invalid one
		matches := n == bound && strings.HasSuffix(operator, "=") ||
			n < bound && operator[0] == '<' ||
			n > bound && operator[0] == '>'
		if matches {
			matching = append(matching, strconv.Itoa(n))
		}
	}
	if len(matching) == 0 {
		return "FALSE"
	}
	return name + " IN (" + strings.Join(matching, ", ") + ")"
}

// hashInputs returns the SQL expressions that the column contributes to a row's CRC32 hash.
//
// The column's plain text would hide differences: a FLOAT is printed rounded, an invalid ENUM value prints like a member
// that is an empty string, and a collation treats different bytes as equal. Long values are hashed first, so that no
// expression exceeds max_allowed_packet. The inputs stay unambiguous when they are concatenated, because a string is
// preceded by its length, and a nullable column by whether it is NULL.
func (c column) hashInputs(nullable bool) (inputs []string) {
	name := quote.Identifier(c.name)
	if nullable {
		inputs = append(inputs, "ISNULL("+name+")")
	}

	switch c.kind {
	case kindFloat:
		return append(inputs, "CAST("+name+" AS DOUBLE)")
	case kindEnumOrBits: // "+ 0" would round a SET of more than 53 members
		return append(inputs, "CAST("+name+" AS UNSIGNED)")
	case kindExactNumber, kindTemporal:
		return append(inputs, name)
	case kindChar:
		return append(inputs, "LENGTH("+name+")", "CAST("+name+" AS BINARY)")
	case kindBinary:
		return append(inputs, "LENGTH("+name+")", name)
	case kindBlob, kindText:
		return append(inputs, "LENGTH("+name+")", "CRC32("+name+")")
	case kindJSON:
		return append(inputs, "CRC32("+name+")")
	}
	return append(inputs, "CRC32(CAST("+name+" AS BINARY))") // spatial, unknown and MariaDB's own types
}

// These patterns validate text before it becomes part of a statement.
var (
	charsetPattern    = regexp.MustCompile(`^[a-z0-9_]*$`)
	numberPattern     = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)
	floatPattern      = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?(e[+-]?[0-9]+)?$`)
	temporalPattern   = regexp.MustCompile(`^-?[0-9][0-9:. -]*$`)
	uuidOrInetPattern = regexp.MustCompile(`^([0-9a-f:.-]*|0x([0-9A-F]{2})*)$`) // binary logs store these as bytes
	hexPattern        = regexp.MustCompile(`^0x([0-9A-F]{2})*$`)
)

// valuePatterns holds the form of a value of each kind, as column.selectExpr reads it.
var valuePatterns = map[valueKind]*regexp.Regexp{
	kindExactNumber: numberPattern,
	kindEnumOrBits:  numberPattern,
	kindFloat:       floatPattern,
	kindTemporal:    temporalPattern,
	kindUUIDOrInet:  uuidOrInetPattern,
	kindBinary:      hexPattern,
	kindBlob:        hexPattern,
	kindSpatial:     hexPattern,
	kindChar:        hexPattern,
	kindText:        hexPattern,
	kindJSON:        hexPattern,
}

// lossyJSONPrefix marks a JSON value that would change if it were written back as text, because it contains dates,
// binary strings, or decimals with a trailing zero.
const lossyJSONPrefix = "typed "

// selectExpr returns the SQL expression that reads the column's value as text, for use in a model.Key or model.Row.
// Strings and binary values are read as hexadecimal. A JSON value gets lossyJSONPrefix if it would change when it is
// written back as text.
func (c column) selectExpr() string {
	name := quote.Identifier(c.name)
	switch c.kind {
	case kindBinary, kindBlob, kindSpatial, kindChar, kindText:
		return "CONCAT('0x', HEX(" + name + "))"
	case kindJSON:
		text := "CAST(" + name + " AS CHAR)"
		reparsed := "CAST(" + text + " AS JSON)"
		survivesRoundTrip := reparsed + " = " + name + " AND BINARY CAST(" + reparsed + " AS CHAR) = BINARY " + text
		return "CONCAT(IF(" + survivesRoundTrip + ", '', '" + lossyJSONPrefix + "'), '0x', HEX(" + text + "))"
	case kindFloat: // a FLOAT is printed rounded, and a cast to text cuts a DOUBLE off at 22 characters
		return name + " * 1e0"
	case kindEnumOrBits: // "+ 0" would round a SET of many members
		name = "CAST(" + name + " AS UNSIGNED)"
	}
	return "CAST(" + name + " AS CHAR)"
}

// literal converts a column's value to an SQL literal. The value must be the text that a query with column.selectExpr
// returns. It may come from another node, so it is refused unless it matches the pattern for the column's type.
func (c column) literal(value string) (string, error) {
	if c.kind == kindJSON {
		value = strings.TrimPrefix(value, lossyJSONPrefix)
	}
	pattern := valuePatterns[c.kind]
	if pattern == nil || !pattern.MatchString(value) {
		return "", fmt.Errorf("%q is not a valid value for column %s", value, c.name)
	}

	hexDigits, isHex := strings.CutPrefix(value, "0x")
	switch c.kind {
	case kindFloat:
		if value == "-0" { // the server would parse this as an integer, and integers have no negative zero
			return "-0e0", nil
		}
	case kindBinary, kindBlob, kindSpatial:
		return "X'" + hexDigits + "'", nil
	case kindTemporal, kindUUIDOrInet:
		if isHex {
			return "X'" + hexDigits + "'", nil
		}
		return "'" + value + "'", nil
	case kindChar, kindText:
		return "_" + c.charset + textLiteral(c.charset, hexDigits), nil
	case kindJSON:
		return "_utf8mb4" + textLiteral("utf8mb4", hexDigits), nil
	}
	return value, nil
}

// textLiteral returns the string literal that follows a character set introducer such as _utf8mb4. For the benefit of
// human readers it is quoted text if that is printable ASCII and needs no escaping. Otherwise it is hexadecimal.
func textLiteral(charset, hexDigits string) string {
	text, err := hex.DecodeString(hexDigits)
	asciiCompatible := strings.HasPrefix(charset, "utf8") || charset == "latin1" || charset == "ascii"
	needsEscaping := func(c byte) bool { return c < ' ' || c > '~' || c == '\'' || c == '\\' }

	if err != nil || !asciiCompatible || slices.ContainsFunc(text, needsEscaping) {
		return " X'" + hexDigits + "'"
	}
	return "'" + string(text) + "'"
}
