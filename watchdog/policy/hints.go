package policy

import (
	"path"
	"regexp"
	"strings"

	"resilver/watchdog/model"
)

// GuardHint says what ends a guard's refusal, in words for a terminal: those of the
// manual, with the names of its pages in the place of links, and the override
// where there is one.
func GuardHint(id string) string { return GuardHintForNode(id, model.AffectedNode) }

// GuardHintForNode is GuardHint with the name of the node, because the advice is also shown on other hosts.
func GuardHintForNode(id, node string) string {
	row := SpecOf(id)
	cure := replaceLinks(row.Hint)
	if row.Overridable && !row.SkippedIfManual {
		cure += model.OverrideHint(id, "{node}")
	}
	return withNode(cure, node)
}

// withNode fills in the {node} placeholder of a fix.
func withNode(fix, node string) string { return strings.ReplaceAll(fix, "{node}", node) }

func replaceLinks(text string) string {
	return markdownLink.ReplaceAllStringFunc(text, func(found string) string {
		part := markdownLink.FindStringSubmatch(found)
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

var markdownLink = regexp.MustCompile(`\[([^\]]+)\]\(([^)#]*)(?:#[^)]*)?\)`)
