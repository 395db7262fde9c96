package watchdog

import (
	"fmt"
	"path"
	"regexp"
	"strings"

	"resilver/watchdog/state"
)

// CureOf says what ends a guard's refusal, in words for a terminal: those of the
// manual, with the names of its pages in the place of links, and the override
// where there is one.
func CureOf(id string) string { return CureOn(id, affectedNode) }

// CureOn is CureOf with the name of the node, because the advice is also shown on other hosts.
func CureOn(id, node string) string {
	row := SpecOf(id)
	cure := unlinked(row.Hint)
	if row.Overridable && !row.SkippedIfManual {
		cure += OverrideHint(id, "{node}")
	}
	return withNode(cure, node)
}

// affectedNode stands in for the name of the node if none is available, as in the manual.
const affectedNode = "the affected node"

// withNode fills in the {node} placeholder of a fix.
func withNode(fix, node string) string { return strings.ReplaceAll(fix, "{node}", node) }

// WaitHint says when a refusal ends by itself.
func WaitHint(at state.Stamp) string {
	if at.IsZero() {
		return "wait: this clears automatically"
	}
	return fmt.Sprintf("wait: this clears automatically at %s", at)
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

// BreakerHint tells the operator how to close the circuit breaker.
const BreakerHint = "find the cause in `resilver history`, then run `resilver ack`"

// OverrideHint returns the end of a hint, which says how to skip a guard on a node.
func OverrideHint(id, node string) string {
	return fmt.Sprintf("; to skip this check, run `resilver rebuild --override %s` on %s", id, node)
}
