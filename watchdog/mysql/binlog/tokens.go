package binlog

import (
	"strings"
	"unicode/utf8"
)

// tokens reads a statement from its start. A token is a word, a quoted name or string with its quotes, or any other
// character. Comments are skipped, except for the contents of executable ones.
type tokens struct{ rest string }

func newTokens(text string) *tokens { return &tokens{text} }

// accept consumes these keywords or characters if they come next, and reports whether they do.
func (t *tokens) accept(words ...string) bool {
	ahead := *t
	for _, word := range words {
		if !strings.EqualFold(ahead.next(), word) {
			return false
		}
	}
	*t = ahead
	return true
}

// next consumes and returns a token. It returns "" at the end.
func (t *tokens) next() string {
	t.skipComments()
	text, end := t.rest, 0
	switch {
	case text == "":
	case strings.IndexByte("`'\"", text[0]) >= 0:
		end = quotedLength(text)
	default:
		for end < len(text) && isWordByte(text[end]) {
			end++
		}
		end = max(end, 1)
	}
	t.rest = text[end:]
	return text[:end]
}

func (t *tokens) skipComments() {
	for {
		text := strings.TrimLeft(t.rest, " \t\r\n\v\f")
		switch {
		case strings.HasPrefix(text, "/*!"), strings.HasPrefix(text, "/*M!"):
			_, text, _ = strings.Cut(text, "!")
			t.rest = strings.TrimLeft(text, "0123456789")
		case strings.HasPrefix(text, "*/"):
			t.rest = text[2:]
		case strings.HasPrefix(text, "/*"):
			_, t.rest, _ = strings.Cut(text[2:], "*/")
		case strings.HasPrefix(text, "#"), strings.HasPrefix(text, "--") && len(text) > 2 && text[2] <= ' ':
			_, t.rest, _ = strings.Cut(text, "\n")
		default:
			t.rest = text
			return
		}
	}
}

func isWordByte(c byte) bool {
	return c >= utf8.RuneSelf || c == '_' || c == '$' || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// quotedLength returns the length of the quoted name or string with which text begins.
func quotedLength(text string) int {
	quote := text[0]
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] == '\\' && quote != '`', text[i] == quote && i+1 < len(text) && text[i+1] == quote:
			i++
		case text[i] == quote:
			return i + 1
		}
	}
	return len(text)
}

// name consumes a name, and returns it without quotes. A name that is not UTF-8 is taken for Latin-1.
func (t *tokens) name() string {
	name := t.next()
	if len(name) > 1 {
		name = unquote(name)
	}
	if utf8.ValidString(name) {
		return name
	}

	var converted strings.Builder
	for _, c := range []byte(name) {
		converted.WriteRune(rune(c))
	}
	return converted.String()
}
