package quote

import (
	"fmt"
	"regexp"
	"strings"
)

// Identifier quotes a schema, table or column name for SQL.
func Identifier(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

var escapes = strings.NewReplacer(`\`, `\\`, `'`, `''`, "\n", `\n`, "\r", `\r`, "\x00", `\0`)

// Literal quotes a string for a statement that allows no placeholder. The session's sql_mode must not include
// NO_BACKSLASH_ESCAPES.
func Literal(text string) string { return "'" + escapes.Replace(text) + "'" }

// Comment formats text as a one-line comment in an SQL file.
func Comment(text string) string { return "-- " + Line(text) + "\n" }

// The mysql client reads an SQL file line by line, and interprets its own commands outside quotes: a backslash and a
// letter, which can run a program, and the word "delimiter".
var (
	quotedSQL     = regexp.MustCompile("(?s)`[^`]*`" + `|'(?:\\.|[^'\\])*'`)
	clientCommand = regexp.MustCompile(`(?i)\\|delimiter`)
)

// Statement formats a statement for an SQL file, so that the mysql client passes it to the server unchanged. Normally
// that only appends a semicolon. A statement with non-printable characters or possible client commands is hex-encoded
// with [Prepared] instead. The file must first set NAMES utf8mb4, and an sql_mode without NO_BACKSLASH_ESCAPES.
func Statement(sql string) string {
	if quotedSQL.ReplaceAllStringFunc(sql, Line) != sql || Lines(sql) != sql || clientCommand.MatchString(quotedSQL.ReplaceAllString(sql, "")) {
		return Prepared(sql)
	}
	return sql + ";\n"
}

// Prepared returns a line for an SQL file that runs sql as a prepared statement. It is hex-encoded, so that the client
// cannot interpret it.
func Prepared(sql string) string {
	return fmt.Sprintf("SET @resilver = _utf8mb4 X'%X'; PREPARE resilver FROM @resilver; EXECUTE resilver; DEALLOCATE PREPARE resilver;\n", sql)
}

// StoredProgram wraps the untrusted definition of a routine, trigger or event in DELIMITER lines for an SQL file. It
// returns false if the definition has non-printable characters, or text that the mysql client might run as a client
// command.
func StoredProgram(sql string) (string, bool) {
	sql = strings.ReplaceAll(sql, "\r\n", "\n") // as a client does
	if Lines(sql) != sql || clientCommand.MatchString(sql) {
		return "", false
	}
	end := "//"
	for strings.Contains(sql, end) {
		end += "/"
	}
	return "DELIMITER " + end + "\n" + sql + "\n" + end + "\nDELIMITER ;\n", true // on its own line, because sql may end in a comment
}
