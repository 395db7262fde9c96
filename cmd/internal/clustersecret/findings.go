package clustersecret

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog"
	"resilver/watchdog/admin"
)

// FindingID is that of all findings about secrets. One that fails says that this node's secret is
// not the group's.
const FindingID = "secret"

// Change says how a cluster gets another secret.
const Change = "make one by `" + Make + "`, add it as a line `" + newMark + " SECRET` to the secret of every node, then run `resilver secret end`"

// Findings are what an operator should know of this node's secrets and of those of the others.
func (r *Ring) Findings(others Others) (out []admin.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	say := func(v watchdog.Verdict, node, cure, format string, args ...any) {
		out = append(out, admin.Finding{ID: FindingID, Verdict: v, Node: node, Text: fmt.Sprintf(format, args...), Cure: cure})
	}
	oldest, newest, source := r.valid[0], r.valid[len(r.valid)-1], r.o.Source
	apart := others.Which(func(p Peer) bool { // one that has yet to hear of an end is not
		return p.There && (p.Has() == nil || p.Has()[0] != oldest.id && !slices.Contains(r.ended, p.Has()[0]))
	})
	switch cure := "put the group's secret into " + source + ", and restart this container where it does not see that"; {
	case oldest.id == r.outcast:
		say(watchdog.Fail, "", cure, "the secret of %s, in %s, was ended: it takes no part in the cluster, and changes no account", r.o.Node, source)
		return out
	case others.most(false, func(p Peer) bool { return slices.Contains(apart, p.Node) }):
		say(watchdog.Fail, "", cure, "the secret of %s, in %s, is not that of %s: it takes no part in the cluster, and changes no account", r.o.Node, source, strings.Join(apart, ", "))
		return out
	case len(apart) > 0 && !others.most(true, func(p Peer) bool { return p.There && !slices.Contains(apart, p.Node) }):
		say(watchdog.Fail, "", "compare them, and mend the one that was changed", "the secret of %s, in %s, is not that of %s, and neither has a majority: no account is changed",
			r.o.Node, source, strings.Join(apart, ", "))
		return out
	}
	if differ := others.Which(r.otherPassword); len(differ) > 0 {
		say(admin.Warn, "", "give all nodes the same RESILVER_MYSQL_REPLICATION_PASSWORD_FILE, or none",
			"%s has another password for the replication account than %s: the account gets that of a majority with the primary in it", r.o.Node, strings.Join(differ, ", "))
	}
	for _, node := range apart {
		say(admin.Warn, node, "give it the group's; where it has the new one alone, run `resilver secret end`", "%s has another secret than the group, and takes no part in it", node)
	}
	if why := oldest.text.Simple(); why != "" {
		say(admin.Warn, "", Change, "the cluster's secret %s: a stranger who reaches a node can guess it", why)
	}
	for _, m := range r.after(oldest) {
		if why := m.text.Simple(); why != "" {
			say(admin.Warn, "", "put one in its place that `"+Make+"` makes", "the new secret in %s is not taken: it %s", source, why)
		}
	}
	if last := len(r.file) - 1; last >= 0 && slices.Contains(r.ended, r.file[last].id) {
		say(admin.Warn, "", "put one in its place that `"+Make+"` makes", "the last secret in %s is not taken: it was ended", source)
	}
	switch {
	case r.unread != nil:
		say(admin.Warn, "", "mend "+source+"; until a restart the secrets from before hold", "%v", r.unread)
	case index(r.file, oldest.id) < 0:
		say(admin.Warn, "", "put it back in front of a line `"+newMark+" SECRET`, or run `resilver secret end`", "%s lacks the group's secret: a restart would shut %s out", source, r.o.Node)
	}
	if r.unsaved != nil {
		say(admin.Warn, "", "make room there; it is tried again", "%v", r.unsaved)
	}
	switch lack := others.Which(func(p Peer) bool { return p.Lacks(newest.id) && !slices.Contains(apart, p.Node) }); {
	case len(r.valid) > 1 && len(lack) > 0:
		say(admin.Warn, "", "add it to their secret, too, then run `resilver secret end`", "a new secret is valid here, and not yet on %s", strings.Join(lack, ", "))
	case len(r.valid) > 1:
		say(admin.Warn, "", "`resilver secret end`", "a new secret is valid, and the old one still is")
	}
	return out
}
