package binlog

import (
	"encoding/binary"
	"regexp"
	"strings"
)

// maintenance are statements that servers log, as replicas may want them too,
// and that change neither rows nor definitions. MariaDB's ANALYZE without TABLE
// executes what follows it, and REPAIR VIEW changes a definition. A temporary
// table is dropped for a session that has ended, and an event whose time came while
// the server was down at its next start.
var maintenance = regexp.MustCompile(`(?is)^(FLUSH\s|(ANALYZE|OPTIMIZE|CHECK|REPAIR)\s+((NO_WRITE_TO_BINLOG|LOCAL)\s+)?TABLES?\b|` +
	`DROP\s+(EVENT\b|(TEMPORARY|/\*!40005 TEMPORARY \*/)\s+TABLES?\b))`)

// packageLogin matches the ALTER USER with which Debian's mysql-server package sets the login of its
// maintenance account at each upgrade: auth_socket, or a password that differs on every node. MySQL
// logs a password as its hash, whose salt can contain semicolons and escaped quotes.
var packageLogin = regexp.MustCompile(`(?s)^ALTER USER (IF EXISTS )?'debian-sys-maint'@'localhost' ` +
	`IDENTIFIED WITH '\w+' AS ('([^'\\]|\\.|'')*'|0x[[:xdigit:]]+)$`)

// dropping are statements that only take away. MariaDB writes such itself when it
// ends, after a crash, what a statement had begun.
var dropping = regexp.MustCompile(`(?i)^DROP\s`)

// A name as servers quote it, and as people write it.
const named = "(`(?:[^`]|``)+`|\"(?:[^\"]|\"\")+\"|[\\w$]+)"

// emptying are statements that take every row of one table.
var emptying = regexp.MustCompile(`(?is)^(?:TRUNCATE(?:\s+TABLE)?|DELETE\s+FROM)\s+` + named + `(?:\s*\.\s*` + named + `)?$`)

// truncating are those of them that fire no trigger.
var truncating = regexp.MustCompile(`(?i)^TRUNCATE\s`)

// emptied is the table that a statement empties, ok where it does nothing else.
// Servers write such a statement themselves when a MEMORY table is first used after
// a restart; their comment in it is no proof, as a client may write the same.
func emptied(text, schema string) (t Table, ok bool) {
	m := emptying.FindStringSubmatch(strings.TrimRight(commentCut(uncommented(text)), "; \t\r\n"))
	if m == nil {
		return Table{}, false
	}
	if m[2] == "" {
		return Table{schema, unquoted(m[1])}, schema != ""
	}
	return Table{unquoted(m[1]), unquoted(m[2])}, true
}

func unquoted(name string) string {
	quote := name[:1]
	if quote != "`" && quote != `"` {
		return name
	}
	return strings.ReplaceAll(name[1:len(name)-1], quote+quote, quote)
}

// commentCut is a statement without the comment at its end.
func commentCut(text string) string {
	text = strings.TrimRight(text, "; \t\r\n")
	if from := strings.LastIndex(text, "/*"); from > 0 && strings.HasSuffix(text, "*/") && uncommented(text[from:]) == "" {
		return text[:from]
	}
	return text
}

// harmless says that a statement is known to change neither rows nor definitions.
func harmless(text string) bool {
	text = strings.TrimRight(uncommented(text), "; \t\r\n")
	return maintenance.MatchString(text) && !strings.Contains(text, ";") || packageLogin.MatchString(text)
}

// uncommented is a statement without the comments before it. One that a server
// executes is no comment.
func uncommented(text string) string {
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
	// about finds what a statement is about, where that is a plain name.
	about = regexp.MustCompile("(?is)^((?:CREATE|ALTER|DROP|TRUNCATE|RENAME|ANALYZE|OPTIMIZE|REPAIR|CHECK)\\s+(?:TABLE|DATABASE|SCHEMA|VIEW)|INSERT\\s+INTO|REPLACE\\s+INTO|UPDATE|DELETE\\s+FROM)" +
		"\\s+(?:IF\\s+(?:NOT\\s+)?EXISTS\\s+)?((?:[\\w$]+|`[^`]*`)(?:\\.(?:[\\w$]+|`[^`]*`))?)(?:[\\s(;,]|$)")
	// verbs are its first words; what follows may be a value or a password.
	verbs = regexp.MustCompile(`(?i)^[a-z_]+(\s+[a-z_]+)?\b`)
)

// kindOf says what a statement is in a few words, none of them a value.
func kindOf(text, schema string) string {
	text = uncommented(text)
	if m := about.FindStringSubmatch(text); m != nil {
		verb, what := spaced(m[1]), strings.ReplaceAll(m[2], "`", "")
		if !strings.Contains(what, ".") && schema != "" && !strings.HasSuffix(verb, "DATABASE") && !strings.HasSuffix(verb, "SCHEMA") {
			what = schema + "." + what
		}
		return verb + " " + what
	}
	if verb := verbs.FindString(text); verb != "" {
		return spaced(verb)
	}
	return "a statement"
}

func spaced(words string) string { return strings.ToUpper(strings.Join(strings.Fields(words), " ")) }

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
