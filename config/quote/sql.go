package quote

import (
	"fmt"
	"regexp"
	"strings"
)

// Identifier is a name in a statement.
func Identifier(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

var escapes = strings.NewReplacer(`\`, `\\`, `'`, `''`, "\n", `\n`, "\r", `\r`, "\x00", `\0`)

// Literal is text in a statement where no placeholder can stand. The sql_mode must be one
// in which a backslash escapes, as it does without NO_BACKSLASH_ESCAPES.
func Literal(text string) string { return "'" + escapes.Replace(text) + "'" }

// Comment is text as one line of an SQL file that nothing runs.
func Comment(text string) string { return "-- " + Line(text) + "\n" }

// The servers' clients read an SQL file by lines, and look for commands of their own outside
// of quotes: a backslash and a letter, which may run a program, and the word delimiter.
var (
	quotedSQL = regexp.MustCompile("(?s)`[^`]*`" + `|'(?:\\.|[^'\\])*'`)
	commands  = regexp.MustCompile(`(?i)\\|delimiter`)
)

// Statement is a statement for an SQL file, with its end, that a client hands to the server
// as it is. Before it the file must SET NAMES utf8mb4 and an sql_mode in which a backslash
// escapes. One that a client would read otherwise is Prepared.
func Statement(sql string) string {
	if quotedSQL.ReplaceAllStringFunc(sql, Line) != sql || Lines(sql) != sql || commands.MatchString(quotedSQL.ReplaceAllString(sql, "")) {
		return Prepared(sql)
	}
	return sql + ";\n"
}

// Prepared is a line of an SQL file that runs a statement, which must be one that can be
// prepared. Nobody but the server reads it.
func Prepared(sql string) string {
	return fmt.Sprintf("SET @resilver = _utf8mb4 X'%X'; PREPARE resilver FROM @resilver; EXECUTE resilver; DEALLOCATE PREPARE resilver;\n", sql)
}

// Program is, for an SQL file, how a routine, trigger or event was made, which somebody
// else has written. It is false where a client may find commands in it.
func Program(sql string) (string, bool) {
	sql = strings.ReplaceAll(sql, "\r\n", "\n") // as a client does
	if Lines(sql) != sql || commands.MatchString(sql) {
		return "", false
	}
	end := "//"
	for strings.Contains(sql, end) {
		end += "/"
	}
	return "DELIMITER " + end + "\n" + sql + "\n" + end + "\nDELIMITER ;\n", true // it may end in a comment
}
