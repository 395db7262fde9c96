package binlog

import (
	"encoding/binary"
	"regexp"
	"strings"
)

// maintenanceStatement matches statements that servers log for their replicas, but that change neither rows nor
// definitions. It requires TABLE, because MariaDB's ANALYZE otherwise executes a statement, and REPAIR VIEW changes a
// definition. Servers also log DROP for the temporary tables of an ended session, and at startup for events that have
// expired meanwhile.
var maintenanceStatement = regexp.MustCompile(`(?is)^(FLUSH\s|(ANALYZE|OPTIMIZE|CHECK|REPAIR)\s+((NO_WRITE_TO_BINLOG|LOCAL)\s+)?TABLES?\b|` +
	`DROP\s+(EVENT\b|(TEMPORARY|/\*!40005 TEMPORARY \*/)\s+TABLES?\b))`)

// packageLogin matches the ALTER USER with which Debian's mysql-server package sets the login of its
// maintenance account at each upgrade: auth_socket, or a password that differs on every node. MySQL
// logs a password as its hash, whose salt can contain semicolons and escaped quotes.
var packageLogin = regexp.MustCompile(`(?s)^ALTER USER (IF EXISTS )?'debian-sys-maint'@'localhost' ` +
	`IDENTIFIED WITH '\w+' AS ('([^'\\]|\\.|'')*'|0x[[:xdigit:]]+)$`)

// dropStatement matches any DROP. MariaDB logs one automatically when crash recovery completes an interrupted
// statement.
var dropStatement = regexp.MustCompile(`(?i)^DROP\s`)

// identifier matches a quoted or unquoted name.
const identifier = "(`(?:[^`]|``)+`|\"(?:[^\"]|\"\")+\"|[\\w$]+)"

// emptyTableStatement matches statements that delete all rows of one table.
var emptyTableStatement = regexp.MustCompile(`(?is)^(?:TRUNCATE(?:\s+TABLE)?|DELETE\s+FROM)\s+` + identifier + `(?:\s*\.\s*` + identifier + `)?$`)

// truncateStatement matches TRUNCATE, which unlike DELETE fires no trigger.
var truncateStatement = regexp.MustCompile(`(?i)^TRUNCATE\s`)

// emptiedTable returns the table of a statement that does nothing but delete all of its rows: a TRUNCATE, or a DELETE
// without a condition. schema is the statement's default schema. A server logs such a statement when a MEMORY table is
// first used after a restart. It marks the statement with an SQL comment, which is ignored here because a client can
// write the same comment.
func emptiedTable(text, schema string) (t Table, ok bool) {
	text = strings.TrimRight(trimTrailingComment(trimLeadingComments(text)), "; \t\r\n")
	match := emptyTableStatement.FindStringSubmatch(text)
	if match == nil {
		return Table{}, false
	}
	if match[2] == "" {
		return Table{schema, unquote(match[1])}, schema != ""
	}
	return Table{unquote(match[1]), unquote(match[2])}, true
}

func unquote(name string) string {
	quote := name[:1]
	if quote != "`" && quote != `"` {
		return name
	}
	return strings.ReplaceAll(name[1:len(name)-1], quote+quote, quote)
}

// trimTrailingComment removes a comment at the end of a statement.
func trimTrailingComment(text string) string {
	text = strings.TrimRight(text, "; \t\r\n")
	if from := strings.LastIndex(text, "/*"); from > 0 && strings.HasSuffix(text, "*/") && trimLeadingComments(text[from:]) == "" {
		return text[:from]
	}
	return text
}

// isMaintenance reports whether a statement is known to change neither rows nor definitions.
func isMaintenance(text string) bool {
	text = strings.TrimRight(trimLeadingComments(text), "; \t\r\n")
	return maintenanceStatement.MatchString(text) && !strings.Contains(text, ";") || packageLogin.MatchString(text)
}

// trimLeadingComments removes the comments before a statement, except for executable ones such as /*!40005 ... */.
func trimLeadingComments(text string) string {
	for {
		text = strings.TrimSpace(text)
		if !strings.HasPrefix(text, "/*") || strings.HasPrefix(text, "/*!") || strings.HasPrefix(text, "/*M!") {
			return text
		}
		_, after, closed := strings.Cut(text[2:], "*/")
		if !closed {
			return text
		}
		text = after
	}
}

var (
	// verbAndObject captures a statement's keywords and the object that it applies to, if that has a simple name.
	verbAndObject = regexp.MustCompile("(?is)^((?:CREATE|ALTER|DROP|TRUNCATE|RENAME|ANALYZE|OPTIMIZE|REPAIR|CHECK)\\s+(?:TABLE|DATABASE|SCHEMA|VIEW)|INSERT\\s+INTO|REPLACE\\s+INTO|UPDATE|DELETE\\s+FROM)" +
		"\\s+(?:IF\\s+(?:NOT\\s+)?EXISTS\\s+)?((?:[\\w$]+|`[^`]*`)(?:\\.(?:[\\w$]+|`[^`]*`))?)(?:[\\s(;,]|$)")
	// leadingWords matches at most two words, because what follows may be a value or a password.
	leadingWords = regexp.MustCompile(`(?i)^[a-z_]+(\s+[a-z_]+)?\b`)
)

// summarizeStatement describes a statement in a few words, such as "ALTER TABLE shop.orders". It never includes a value.
func summarizeStatement(text, schema string) string {
	text = trimLeadingComments(text)

	if match := verbAndObject.FindStringSubmatch(text); match != nil {
		verb := normalizeKeywords(match[1])
		object := strings.ReplaceAll(match[2], "`", "")
		namesSchema := strings.HasSuffix(verb, "DATABASE") || strings.HasSuffix(verb, "SCHEMA")
		if !namesSchema && !strings.Contains(object, ".") && schema != "" {
			object = schema + "." + object
		}
		return verb + " " + object
	}

	if verb := leadingWords.FindString(text); verb != "" {
		return normalizeKeywords(verb)
	}
	return "a statement"
}

func normalizeKeywords(words string) string {
	return strings.ToUpper(strings.Join(strings.Fields(words), " "))
}

// schemaOf returns the default schema from the body of a query event.
func schemaOf(body []byte) string {
	if len(body) < queryFixedSize {
		return ""
	}

	from := queryFixedSize + int(binary.LittleEndian.Uint16(body[queryStatusLengthOffset:]))
	to := from + int(body[querySchemaLengthOffset])
	if to > len(body) {
		return ""
	}
	return string(body[from:to])
}

// The body of a query event has a fixed part, the status variables, the schema name, a zero byte and the statement.
const (
	querySchemaLengthOffset = 8
	queryStatusLengthOffset = 11
	queryFixedSize          = 13
)

// statementOf returns the statement from the body of a query event, which ends with checksumSize bytes of checksum. ok
// is false if the body is missing or too short.
func statementOf(body []byte, checksumSize int) (text string, ok bool) {
	if len(body) < queryFixedSize {
		return "", false
	}

	statusLength := int(binary.LittleEndian.Uint16(body[queryStatusLengthOffset:]))
	from := queryFixedSize + statusLength + int(body[querySchemaLengthOffset]) + 1
	to := len(body) - checksumSize
	if from > to {
		return "", false
	}
	return string(body[from:to]), true
}
