package quote

import (
	"fmt"
	"strings"
	"unicode/utf16"
)

// JSON escapes the non-printable characters in a JSON document, without changing its meaning.
func JSON(text string) string {
	if Lines(text) == text {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if r == '\n' || r == '\t' || r == printableOrSpace(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.Encode([]rune{r}) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}
