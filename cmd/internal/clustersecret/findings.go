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

// RotationHint says how to replace a cluster's secret.
const RotationHint = "generate a new secret with `" + GenerateCommand + "`, add it as a line `" + newSecretPrefix + " SECRET` to every data node's secret, then run `resilver secret end`"

// findings collects problems with secrets.
type findings []admin.Finding

func (f *findings) add(v model.Verdict, node, hint, format string, args ...any) {
	*f = append(*f, admin.Finding{ID: FindingID, Verdict: v, Node: node, Text: fmt.Sprintf(format, args...), Hint: hint})
}

// Findings returns what an operator should know about the secrets of this node and of the others.
func (r *Keyring) Findings(others Peers) []admin.Finding {
	r.mu.Lock()
	defer r.mu.Unlock()

	if excluded := r.exclusionFindings(others); len(excluded) > 0 {
		return excluded
	}
	return slices.Concat(r.peerFindings(others), r.fileFindings(), r.rotationFindings(others))
}

// hasOtherSecret reports whether p runs with a different secret. A peer that has yet to learn of a revocation does not.
func (r *Keyring) hasOtherSecret(p Peer) bool {
	valid := p.ValidSecrets()
	return p.Reachable && (valid == nil || valid[0] != r.valid[0].id && !slices.Contains(r.revoked, valid[0]))
}

// exclusionFindings says why this node is excluded from the cluster, if it is.
func (r *Keyring) exclusionFindings(others Peers) (out findings) {
	node, source := r.opts.Node, r.opts.Source
	apart := strings.Join(others.NamesWhere(r.hasOtherSecret), ", ")
	hasSameSecret := func(p Peer) bool { return p.Reachable && !r.hasOtherSecret(p) }

	isRevoked := r.valid[0].id == r.placeholderID
	isOutvoted := others.isMajority(false, r.hasOtherSecret)
	isTied := apart != "" && !others.isMajority(true, hasSameSecret)

	// A removed arbiter still trusts the data nodes' certificates, but gets no answer from them.
	refuses := func(p Peer) bool { return p.Active != "" && p.Reported == nil }

	hint := "put the cluster's secret into " + source + ", and restart the container of " + node + " if it does not pick up the change"
	switch {
	case r.opts.Arbiter && others.isMajority(false, refuses):
		out.add(model.Fail, "", CredentialHint(node), "the credential of %s is refused by %s: unless they are just starting, `resilver node remove` has revoked it",
			node, strings.Join(others.NamesWhere(refuses), ", "))
	case r.opts.Arbiter && (isRevoked || isOutvoted || isTied):
		out.add(model.Fail, "", CredentialHint(node), "the credential of %s, in %s, was not issued from the data nodes' secret: the arbiter is excluded from the cluster", node, source)
	case isRevoked:
		out.add(model.Fail, "", hint, "the secret of %s, in %s, was revoked: the node is excluded from the cluster and changes no accounts", node, source)
	case isOutvoted:
		out.add(model.Fail, "", hint, "the secret of %s, in %s, differs from that of %s: the node is excluded from the cluster and changes no accounts", node, source, apart)
	case isTied:
		out.add(model.Fail, "", "compare the secrets and restore the one that was changed", "the secret of %s, in %s, differs from that of %s, and neither has a majority: no accounts are changed",
			node, source, apart)
	}
	return out
}

// peerFindings names the nodes that have a different secret or replication password.
func (r *Keyring) peerFindings(others Peers) (out findings) {
	if differ := others.NamesWhere(r.hasOtherPassword); len(differ) > 0 {
		out.add(admin.Warn, "", "give all data nodes the same RESILVER_MYSQL_REPLICATION_PASSWORD_FILE, or none",
			"%s has a different replication password than %s: the account gets the password shared by a majority that includes the primary", r.opts.Node, strings.Join(differ, ", "))
	}

	for _, p := range others {
		switch {
		case !r.hasOtherSecret(p):
		case p.Arbiter:
			out.add(admin.Warn, p.Node, CredentialHint(p.Node), "the arbiter %s has a credential for a different secret and is excluded from the cluster", p.Node)
		default:
			out.add(admin.Warn, p.Node, "give "+p.Node+" the cluster's secret; if it has only the new secret, run `resilver secret end`", "%s has a different secret and is excluded from the cluster", p.Node)
		}
	}
	return out
}

// fileFindings reports problems with this node's secret file and with the files of its keys.
func (r *Keyring) fileFindings() (out findings) {
	oldest, source := r.valid[0], r.opts.Source
	replaceHint := "replace it with the output of `" + GenerateCommand + "`"
	restoreHint := "restore it above the line `" + newSecretPrefix + " SECRET`, or run `resilver secret end`"
	if r.opts.Arbiter {
		replaceHint, restoreHint = CredentialHint(r.opts.Node), CredentialHint(r.opts.Node)
	}

	if why := oldest.weakness(); why != "" {
		out.add(admin.Warn, "", RotationHint, "the cluster's secret %s: anyone who can connect to a node could guess it", why)
	}
	for _, m := range r.successorsOf(oldest) {
		if why := m.weakness(); why != "" {
			out.add(admin.Warn, "", replaceHint, "the new secret in %s is rejected: it %s", source, why)
		}
	}
	if last := len(r.inFile) - 1; last >= 0 && slices.Contains(r.revoked, r.inFile[last].id) {
		out.add(admin.Warn, "", replaceHint, "the last secret in %s is rejected: it was revoked", source)
	}

	switch {
	case r.readErr != nil:
		out.add(admin.Warn, "", "correct "+source+"; the previous secrets stay in use until a restart", "%v", r.readErr)
	case indexByID(r.inFile, oldest.id) < 0:
		out.add(admin.Warn, "", restoreHint, "%s lacks the cluster's secret: a restart would exclude %s from the cluster", source, r.opts.Node)
	}
	if r.saveErr != nil {
		out.add(admin.Warn, "", "free disk space on "+r.opts.Node+"; resilver retries automatically", "%v", r.saveErr)
	}
	return out
}

// rotationFindings names the next step of a rotation that has begun.
func (r *Keyring) rotationFindings(others Peers) (out findings) {
	if len(r.valid) == 1 {
		return nil
	}
	newest := r.valid[len(r.valid)-1]
	lacksNewest := func(p Peer) bool { return p.Lacks(newest.id) && !r.hasOtherSecret(p) }

	if lack := others.NamesWhere(func(p Peer) bool { return lacksNewest(p) && !p.Arbiter }); len(lack) > 0 {
		out.add(admin.Warn, "", "add the new secret on those nodes too, then run `resilver secret end`", "a new secret is valid on %s, but not yet on %s", r.opts.Node, strings.Join(lack, ", "))
	}
	for _, arbiter := range others.NamesWhere(func(p Peer) bool { return lacksNewest(p) && p.Arbiter }) {
		out.add(admin.Warn, arbiter, CredentialHint(arbiter)+", then run `resilver secret end`", "the arbiter %s has no credential for the new secret yet", arbiter)
	}
	if len(out) == 0 {
		out.add(admin.Warn, "", "run `resilver secret end`", "a new secret is valid, and the old one is not revoked yet")
	}
	return out
}
