package binlog

import (
	"encoding/binary"
	"regexp"
	"strings"
)

// maintenanceStatement are statements that servers log, as replicas may want them too,
// and that change neither rows nor definitions. MariaDB's ANALYZE without TABLE
// executes what follows it, and REPAIR VIEW changes a definition. A temporary
// table is dropped for a session that has ended, and an event whose time came while
// the server was down at its next start.
var maintenanceStatement = regexp.MustCompile(`(?is)^(FLUSH\s|(ANALYZE|OPTIMIZE|CHECK|REPAIR)\s+((NO_WRITE_TO_BINLOG|LOCAL)\s+)?TABLES?\b|` +
	`DROP\s+(EVENT\b|(TEMPORARY|/\*!40005 TEMPORARY \*/)\s+TABLES?\b))`)

// packageLogin matches the ALTER USER with which Debian's mysql-server package sets the login of its
// maintenance account at each upgrade: auth_socket, or a password that differs on every node. MySQL
// logs a password as its hash, whose salt can contain semicolons and escaped quotes.
var packageLogin = regexp.MustCompile(`(?s)^ALTER USER (IF EXISTS )?'debian-sys-maint'@'localhost' ` +
	`IDENTIFIED WITH '\w+' AS ('([^'\\]|\\.|'')*'|0x[[:xdigit:]]+)$`)

// dropStatement are statements that only take away. MariaDB writes such itself when it
// ends, after a crash, what a statement had begun.
var dropStatement = regexp.MustCompile(`(?i)^DROP\s`)

// A name as servers quote it, and as people write it.
const identifier = "(`(?:[^`]|``)+`|\"(?:[^\"]|\"\")+\"|[\\w$]+)"

// emptyTableStatement are statements that take every row of one table.
var emptyTableStatement = regexp.MustCompile(`(?is)^(?:TRUNCATE(?:\s+TABLE)?|DELETE\s+FROM)\s+` + identifier + `(?:\s*\.\s*` + identifier + `)?$`)

// truncateStatement are those of them that fire no trigger.
var truncateStatement = regexp.MustCompile(`(?i)^TRUNCATE\s`)

// emptiedTable is the table that a statement empties, ok where it does nothing else.
// Servers write such a statement themselves when a MEMORY table is first used after
// a restart; their comment in it is no proof, as a client may write the same.
func emptiedTable(text, schema string) (t Table, ok bool) {
	m := emptyTableStatement.FindStringSubmatch(strings.TrimRight(trimTrailingComment(trimLeadingComments(text)), "; \t\r\n"))
	if m == nil {
		return Table{}, false
	}
	if m[2] == "" {
		return Table{schema, unquote(m[1])}, schema != ""
	}
	return Table{unquote(m[1]), unquote(m[2])}, true
}

func unquote(name string) string {
	quote := name[:1]
	if quote != "`" && quote != `"` {
		return name
	}
	return strings.ReplaceAll(name[1:len(name)-1], quote+quote, quote)
}

// trimTrailingComment is a statement without the comment at its end.
func trimTrailingComment(text string) string {
	text = strings.TrimRight(text, "; \t\r\n")
	if from := strings.LastIndex(text, "/*"); from > 0 && strings.HasSuffix(text, "*/") && trimLeadingComments(text[from:]) == "" {
		return text[:from]
	}
	return text
}

// isMaintenance says that a statement is known to change neither rows nor definitions.
func isMaintenance(text string) bool {
	text = strings.TrimRight(trimLeadingComments(text), "; \t\r\n")
	return maintenanceStatement.MatchString(text) && !strings.Contains(text, ";") || packageLogin.MatchString(text)
}

// trimLeadingComments is a statement without the comments before it. One that a server
// executes is no comment.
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
	// verbAndObject finds what a statement is about, where that is a plain name.
	verbAndObject = regexp.MustCompile("(?is)^((?:CREATE|ALTER|DROP|TRUNCATE|RENAME|ANALYZE|OPTIMIZE|REPAIR|CHECK)\\s+(?:TABLE|DATABASE|SCHEMA|VIEW)|INSERT\\s+INTO|REPLACE\\s+INTO|UPDATE|DELETE\\s+FROM)" +
		"\\s+(?:IF\\s+(?:NOT\\s+)?EXISTS\\s+)?((?:[\\w$]+|`[^`]*`)(?:\\.(?:[\\w$]+|`[^`]*`))?)(?:[\\s(;,]|$)")
	// leadingWords are its first words; what follows may be a value or a password.
	leadingWords = regexp.MustCompile(`(?i)^[a-z_]+(\s+[a-z_]+)?\b`)
)

// summarizeStatement says what a statement is in a few words, none of them a value.
func summarizeStatement(text, schema string) string {
	text = trimLeadingComments(text)
	if m := verbAndObject.FindStringSubmatch(text); m != nil {
		verb, what := normalizeKeywords(m[1]), strings.ReplaceAll(m[2], "`", "")
		if !strings.Contains(what, ".") && schema != "" && !strings.HasSuffix(verb, "DATABASE") && !strings.HasSuffix(verb, "SCHEMA") {
			what = schema + "." + what
		}
		return verb + " " + what
	}
	if verb := leadingWords.FindString(text); verb != "" {
		return normalizeKeywords(verb)
	}
	return "a statement"
}

func normalizeKeywords(words string) string {
	return strings.ToUpper(strings.Join(strings.Fields(words), " "))
}

// schemaOf is the schema that a query event was executed in.
func schemaOf(body []byte) string {
	const schemaAt, statusAt, fixed = 8, 11, 13
	if len(body) < fixed {
		return ""
	}
	from := fixed + int(binary.LittleEndian.Uint16(body[statusAt:]))
	to := from + int(body[schemaAt])
	if to > len(body) {
		return ""
	}
	return string(body[from:to])
}
