package clustersecret

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// FindingID is that of all findings about secrets. One that fails says that this node's secret is
// not the group's.
const FindingID = "secret"

// RotationHint says how a cluster gets another secret.
const RotationHint = "generate a new secret with `" + GenerateCommand + "`, add it as a line `" + newMark + " SECRET` to every node's secret, then run `resilver secret end`"

// Findings are what an operator should know of this node's secrets and of those of the others.
func (r *Keyring) Findings(others Peers) (out []admin.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	say := func(v model.Verdict, node, cure, format string, args ...any) {
		out = append(out, admin.Finding{ID: FindingID, Verdict: v, Node: node, Text: fmt.Sprintf(format, args...), Hint: cure})
	}
	oldest, newest, source := r.valid[0], r.valid[len(r.valid)-1], r.o.Source
	apart := others.NamesWhere(func(p Peer) bool { // one that has yet to hear of an end is not
		return p.Reachable && (p.ValidSecrets() == nil || p.ValidSecrets()[0] != oldest.id && !slices.Contains(r.ended, p.ValidSecrets()[0]))
	})
	switch cure := "put the cluster's secret into " + source + ", and restart the container of " + r.o.Node + " if it does not pick up the change"; {
	case oldest.id == r.outcast:
		say(model.Fail, "", cure, "the secret of %s, in %s, was revoked: the node is excluded from the cluster and changes no accounts", r.o.Node, source)
		return out
	case others.most(false, func(p Peer) bool { return slices.Contains(apart, p.Node) }):
		say(model.Fail, "", cure, "the secret of %s, in %s, differs from that of %s: the node is excluded from the cluster and changes no accounts", r.o.Node, source, strings.Join(apart, ", "))
		return out
	case len(apart) > 0 && !others.most(true, func(p Peer) bool { return p.Reachable && !slices.Contains(apart, p.Node) }):
		say(model.Fail, "", "compare the secrets and restore the one that was changed", "the secret of %s, in %s, differs from that of %s, and neither has a majority: no accounts are changed",
			r.o.Node, source, strings.Join(apart, ", "))
		return out
	}
	if differ := others.NamesWhere(r.otherPassword); len(differ) > 0 {
		say(admin.Warn, "", "give all nodes the same RESILVER_MYSQL_REPLICATION_PASSWORD_FILE, or none",
			"%s has a different replication password than %s: the account gets the password shared by a majority that includes the primary", r.o.Node, strings.Join(differ, ", "))
	}
	for _, node := range apart {
		say(admin.Warn, node, "give "+node+" the cluster's secret; if it has only the new secret, run `resilver secret end`", "%s has a different secret and is excluded from the cluster", node)
	}
	if why := oldest.text.Simple(); why != "" {
		say(admin.Warn, "", RotationHint, "the cluster's secret %s: anyone who can connect to a node could guess it", why)
	}
	for _, m := range r.after(oldest) {
		if why := m.text.Simple(); why != "" {
			say(admin.Warn, "", "replace it with the output of `"+GenerateCommand+"`", "the new secret in %s is rejected: it %s", source, why)
		}
	}
	if last := len(r.file) - 1; last >= 0 && slices.Contains(r.ended, r.file[last].id) {
		say(admin.Warn, "", "replace it with the output of `"+GenerateCommand+"`", "the last secret in %s is rejected: it was revoked", source)
	}
	switch {
	case r.unread != nil:
		say(admin.Warn, "", "correct "+source+"; the previous secrets stay in use until a restart", "%v", r.unread)
	case index(r.file, oldest.id) < 0:
		say(admin.Warn, "", "restore it above the line `"+newMark+" SECRET`, or run `resilver secret end`", "%s lacks the cluster's secret: a restart would exclude %s from the cluster", source, r.o.Node)
	}
	if r.unsaved != nil {
		say(admin.Warn, "", "free disk space on "+r.o.Node+"; resilver retries automatically", "%v", r.unsaved)
	}
	switch lack := others.NamesWhere(func(p Peer) bool { return p.Lacks(newest.id) && !slices.Contains(apart, p.Node) }); {
	case len(r.valid) > 1 && len(lack) > 0:
		say(admin.Warn, "", "add the new secret on those nodes too, then run `resilver secret end`", "a new secret is valid on %s, but not yet on %s", r.o.Node, strings.Join(lack, ", "))
	case len(r.valid) > 1:
		say(admin.Warn, "", "run `resilver secret end`", "a new secret is valid, and the old one is not revoked yet")
	}
	return out
}
