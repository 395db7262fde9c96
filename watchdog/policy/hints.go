package policy

import (
	"path"
	"regexp"
	"strings"

	"resilver/watchdog/model"
)

// GuardHint returns how to fix a failing guard, as text for a terminal. It is the manual's text with page names
// instead of links, followed by the override command if there is one.
func GuardHint(id string) string { return GuardHintForNode(id, model.AffectedNode) }

// GuardHintForNode is [GuardHint] with the name of the node, because hints are also shown on other hosts.
func GuardHintForNode(id, node string) string {
	spec := SpecOf(id)
	hint := replaceLinks(spec.Hint)
	if spec.Overridable && !spec.SkippedIfManual {
		hint += model.OverrideHint(id, "{node}")
	}
	return withNode(hint, node)
}

// withNode fills in the {node} placeholder of a hint.
func withNode(hint, node string) string { return strings.ReplaceAll(hint, "{node}", node) }

// replaceLinks replaces the Markdown links in text with the paths of the pages that they point to.
func replaceLinks(text string) string {
	return markdownLink.ReplaceAllStringFunc(text, func(link string) string {
		groups := markdownLink.FindStringSubmatch(link)
		label := groups[1]
		page := "docs/" + groups[2]
		switch {
		case groups[2] == "":
			page = "docs/guards.md"
		case label == path.Base(groups[2]):
			return page
		}
		return label + " (" + page + ")"
	})
}

// markdownLink captures a link's label and its page without the anchor.
var markdownLink = regexp.MustCompile(`\[([^\]]+)\]\(([^)#]*)(?:#[^)]*)?\)`)
