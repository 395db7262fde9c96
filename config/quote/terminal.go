package quote

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Line makes text safe to print on one terminal line. It replaces control characters (including C1), line separators,
// direction marks and invalid UTF-8 with spaces.
func Line(text string) string {
	return strings.Map(printableOrSpace, text)
}

// printableOrSpace returns r if it is printable, and otherwise a space.
func printableOrSpace(r rune) rune {
	if r == utf8.RuneError || r != ' ' && !unicode.IsGraphic(r) || r == '\u2028' || r == '\u2029' {
		return ' '
	}
	return r
}

// Lines is like [Line], but keeps newlines and tabs.
func Lines(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' {
			return r
		}
		return printableOrSpace(r)
	}, text)
}
