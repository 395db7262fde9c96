package quote

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

var plainWord = regexp.MustCompile(`^[\w./@:+,=-]+$`)

// Shell is words that a shell reads back as they were. One with characters that have no
// shape is in the form of bash, zsh and POSIX of 2024, which shows them. So is one with a
// backquote: between two of these a text has a command.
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
	for i, r := range word { // by its bytes where it must not be shown
		_, size := utf8.DecodeRuneInString(word[i:])
		switch shown := string(r); {
		case r == '\'' || r == '\\':
			b.WriteString(`\` + shown)
		case r != '`' && r != utf8.RuneError && unicode.IsGraphic(r) && shown == Line(shown):
			b.WriteString(shown)
		default:
			for _, c := range []byte(word[i : i+size]) {
				fmt.Fprintf(&b, `\%03o`, c)
			}
		}
	}
	b.WriteString("'")
	return b.String()
}
