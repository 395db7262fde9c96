package quote

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// Line is text that stays on its line, and that no terminal takes for a command: what
// has no shape of its own (control characters, C1 among them, line separators, marks of
// direction, bytes that are not UTF-8) becomes a blank.
func Line(text string) string {
	return strings.Map(shown, text)
}

// shown is a character, or a blank for one that has no shape.
func shown(r rune) rune {
	if r == utf8.RuneError || r != ' ' && !unicode.IsGraphic(r) || r == '\u2028' || r == '\u2029' {
		return ' '
	}
	return r
}

// Lines is text of several lines, with its tabs, and otherwise as Line.
func Lines(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' {
			return r
		}
		return shown(r)
	}, text)
}
