package policy

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// GuardHint returns how to fix the failing safety check with this id, as text for a terminal. The text is the same as
// in the manual, except that links are replaced by file paths. If the check can be overridden, the text ends with the
// command for that.
func GuardHint(id string) string { return GuardHintForNode(id, model.AffectedNode) }

// GuardHintForNode returns how to fix the failing guard (safety check) with this id, as text for a terminal. The text
// names node, on which the check failed, because hints are also shown on other hosts.
func GuardHintForNode(id, node string) string { return RebuildRequest{}.GuardHint(id, node) }

// GuardHint returns how to fix a guard that has refused this request on the named node. If the guard can be overridden,
// the hint ends with this request's command line plus --override.
func (r RebuildRequest) GuardHint(id, node string) string {
	return withNode(replaceLinks(SpecOf(id).Hint), node) + r.skipHint(id, node)
}

// inconclusiveHint returns the advice for a safety check that could not run on the node.
func (r RebuildRequest) inconclusiveHint(id, node string) string {
	hint := retryHint(node)
	if r.Kind != state.KindRebuild { // `resilver plan` would evaluate other checks
		hint = "fix that error, then run `" + r.QuotedCommand() + "` on " + node
	}
	return hint + r.skipHint(id, node)
}

// skipHint returns the end of a hint that says how to override the safety check, or "" if that does not apply.
func (r RebuildRequest) skipHint(id, node string) string {
	if spec := SpecOf(id); !spec.Overridable || spec.SkippedIfManual {
		return ""
	}
	return model.SkipHint(r.overriding(id).QuotedCommand(), node)
}

// overriding returns the request with one more guard overridden.
func (r RebuildRequest) overriding(id string) RebuildRequest {
	if !slices.Contains(r.Override, id) {
		r.Override = append(slices.Clone(r.Override), id)
	}
	return r
}

// QuotedCommand returns the shell command line with which an operator makes this request.
func (r RebuildRequest) QuotedCommand() string {
	args := strings.Fields("resilver " + r.Kind.Command())
	switch {
	case r.BackupTo != "":
		args = append(args, "--to", r.BackupTo)
	case r.Kind == state.KindRestore:
		args = append(args, r.Restore.ID, "--cluster")
		args = append(args, targetFlags(r.Restore.Replay)...)
	case r.provisions():
		args = append(args, "--provision")
	case r.WipeFirst:
		args = append(args, "--wipe-first")
	case r.Kind == state.KindRebuild && r.AvoidsClone():
		args = []string{"resilver", "rejoin"}
	}

	if r.From != "" {
		args = append(args, "--from", r.From)
	}
	if r.Method != "" {
		args = append(args, "--method", r.Method)
	}
	for _, id := range r.Override {
		args = append(args, "--override", id)
	}
	return quote.Shell(args...)
}

// targetFlags returns the flags of `resilver restore` that ask for the replay, which may be nil.
func targetFlags(replay *model.Replay) []string {
	switch {
	case replay == nil:
		return nil
	case replay.Target.Before != "":
		return []string{"--before", replay.Target.Before}
	case replay.Target.Time.IsZero():
		return []string{"--time", "latest"}
	}
	return []string{"--time", replay.Target.Time.UTC().Format(time.RFC3339)}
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
