package watchdog

import (
	"fmt"
	"path"
	"regexp"

	"resilver/watchdog/state"
)

// CureOf says what ends a guard's refusal, in words for a terminal: those of the
// manual, with the names of its pages in the place of links, and the override
// where there is one.
func CureOf(id string) string {
	row := rowOf(id)
	cure := unlinked(row.cure)
	if row.overridable && !row.byHand {
		cure += fmt.Sprintf("; `resilver rebuild --override %s` goes on all the same", id)
	}
	return cure
}

// passes says when a refusal ends by itself.
func passes(at state.Stamp) string {
	if at.IsZero() {
		return "passes by itself"
	}
	return fmt.Sprintf("passes by itself at %s", at)
}

func unlinked(text string) string {
	return link.ReplaceAllStringFunc(text, func(found string) string {
		part := link.FindStringSubmatch(found)
		words, page := part[1], "docs/"+part[2]
		switch {
		case part[2] == "":
			page = "docs/guards.md"
		case words == path.Base(part[2]):
			return page
		}
		return words + " (" + page + ")"
	})
}

var link = regexp.MustCompile(`\[([^\]]+)\]\(([^)#]*)(?:#[^)]*)?\)`)
