package quote

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

var plainWord = regexp.MustCompile(`^[\w./@:+,=-]+$`)

// Shell quotes words so that a shell reads them back unchanged, and joins them with spaces. A word with non-printable
// characters gets the $'...' form of bash, zsh and POSIX 2024, with octal escapes that make those characters visible. A
// backquote is escaped in the same way, because resilver's messages put backquotes around commands.
func Shell(words ...string) string {
	var out []string
	for _, word := range words {
		out = append(out, shellWord(word))
	}
	return strings.Join(out, " ")
}

func shellWord(word string) string {
	switch {
	case plainWord.MatchString(word):
		return word
	case word == Line(word) && utf8.ValidString(word) && !strings.Contains(word, "`"):
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}

	var b strings.Builder
	b.WriteString("$'")
	for i, r := range word {
		_, size := utf8.DecodeRuneInString(word[i:])
		char := string(r)
		switch {
		case r == '\'' || r == '\\':
			b.WriteString(`\` + char)
		case r != '`' && r != utf8.RuneError && unicode.IsGraphic(r) && char == Line(char):
			b.WriteString(char)
		default:
			for _, c := range []byte(word[i : i+size]) {
				fmt.Fprintf(&b, `\%03o`, c)
			}
		}
	}
	b.WriteString("'")
	return b.String()
}
