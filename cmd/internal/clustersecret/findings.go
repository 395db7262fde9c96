package clustersecret

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// FindingID is the ID of all findings about secrets. A finding with the verdict Fail means that this node's secret is
// not the cluster's.
const FindingID = "secret"

// RotationHint says how to replace a cluster's secret.
const RotationHint = "generate a new secret with `" + GenerateCommand + "`, add it as a line `" + newSecretPrefix +
	" SECRET` to every data node's secret, then run `resilver secret end`"

// findings collects problems with secrets.
type findings []admin.Finding

// add appends a finding whose text is given by format and args. node is empty unless it is about one particular peer.
func (f *findings) add(verdict model.Verdict, node, hint, format string, args ...any) {
	*f = append(*f, admin.Finding{
		ID:      FindingID,
		Verdict: verdict,
		Node:    node,
		Text:    fmt.Sprintf(format, args...),
		Hint:    hint,
	})
}

// Findings returns what an operator should know about the secrets of this node and of its peers.
func (r *Keyring) Findings(peers Peers) []admin.Finding {
	r.mu.Lock()
	defer r.mu.Unlock()

	if excluded := r.exclusionFindings(peers); len(excluded) > 0 {
		return excluded
	}
	return slices.Concat(r.peerFindings(peers), r.fileFindings(), r.rotationFindings(peers))
}

// hasOtherSecret reports whether the peer p is reachable and disagrees with this node about the cluster secret. They
// disagree if p uses a secret that this node does not accept, or if their oldest valid secrets differ. There is one
// exception: this node has revoked p's oldest secret. Then p has just not learned of the revocation yet.
func (r *Keyring) hasOtherSecret(p Peer) bool {
	if !p.Reachable {
		return false
	}
	peerSecrets := p.ValidSecrets()
	if peerSecrets == nil {
		return true
	}
	return peerSecrets[0] != r.valid[0].id && !r.isRevoked(peerSecrets[0])
}

// exclusionFindings returns a failed check if this node is excluded from the cluster because of its cluster secret.
// That is so if the secret is revoked. It is also so if some peers have another secret, and no majority has this
// node's. An arbiter has a credential derived from the secret, and is also excluded if a majority refuses that
// credential. For a node that is not excluded, the result is empty.
func (r *Keyring) exclusionFindings(peers Peers) (found findings) {
	node := r.opts.Node
	source := r.opts.Source
	differing := strings.Join(peers.NamesWhere(r.hasOtherSecret), ", ")
	hasSameSecret := func(p Peer) bool { return p.Reachable && !r.hasOtherSecret(p) }

	isRevoked := r.valid[0].id == r.placeholderID
	isOutvoted := peers.isMajority(false, r.hasOtherSecret)
	isTied := differing != "" && !peers.isMajority(true, hasSameSecret)

	// A removed arbiter still trusts the data nodes' certificates, but gets no answer from them.
	refusesUs := func(p Peer) bool { return p.Active != "" && p.Reported == nil }

	hint := "put the cluster's secret into " + source + ", and restart the container of " + node +
		" if it does not pick up the change"
	switch {
	case r.opts.Arbiter && peers.isMajority(false, refusesUs):
		found.add(model.Fail, "", CredentialHint(node),
			"the credential of %s is refused by %s: unless they are just starting, `resilver node remove` has revoked it",
			node, strings.Join(peers.NamesWhere(refusesUs), ", "))
	case r.opts.Arbiter && (isRevoked || isOutvoted || isTied):
		found.add(model.Fail, "", CredentialHint(node),
			"the credential of %s, in %s, was not issued from the data nodes' secret: the arbiter is excluded from the cluster",
			node, source)
	case isRevoked:
		found.add(model.Fail, "", hint,
			"the secret of %s, in %s, was revoked: the node is excluded from the cluster and changes no accounts",
			node, source)
	case isOutvoted:
		found.add(model.Fail, "", hint,
			"the secret of %s, in %s, differs from that of %s: the node is excluded from the cluster and changes no accounts",
			node, source, differing)
	case isTied:
		found.add(model.Fail, "", "compare the secrets and restore the one that was changed",
			"the secret of %s, in %s, differs from that of %s, and neither has a majority: no accounts are changed",
			node, source, differing)
	}
	return found
}

// peerFindings returns warnings about the peers that have a different secret or replication password.
func (r *Keyring) peerFindings(peers Peers) (found findings) {
	if differing := peers.NamesWhere(r.hasOtherPassword); len(differing) > 0 {
		found.add(admin.Warn, "", "give all data nodes the same RESILVER_MYSQL_REPLICATION_PASSWORD_FILE, or none",
			"%s has a different replication password than %s: the account gets the password shared by a majority that includes the primary",
			r.opts.Node, strings.Join(differing, ", "))
	}

	for _, p := range peers {
		if !r.hasOtherSecret(p) {
			continue
		}
		if p.Arbiter {
			found.add(admin.Warn, p.Node, CredentialHint(p.Node),
				"the arbiter %s has a credential for a different secret and is excluded from the cluster", p.Node)
		} else {
			hint := "give " + p.Node + " the cluster's secret; if it has only the new secret, run `resilver secret end`"
			found.add(admin.Warn, p.Node, hint, "%s has a different secret and is excluded from the cluster", p.Node)
		}
	}
	return found
}

// fileFindings returns warnings about this node's secret file and the key files derived from it.
func (r *Keyring) fileFindings() (found findings) {
	oldest := r.valid[0]
	source := r.opts.Source
	replaceHint := "replace it with the output of `" + GenerateCommand + "`"
	restoreHint := "restore it above the line `" + newSecretPrefix + " SECRET`, or run `resilver secret end`"
	if r.opts.Arbiter {
		replaceHint = CredentialHint(r.opts.Node)
		restoreHint = CredentialHint(r.opts.Node)
	}

	if weakness := oldest.weakness(); weakness != "" {
		found.add(admin.Warn, "", RotationHint,
			"the cluster's secret %s: anyone who can connect to a node could guess it", weakness)
	}
	for _, newer := range r.successorsOf(oldest) {
		if weakness := newer.weakness(); weakness != "" {
			found.add(admin.Warn, "", replaceHint, "the new secret in %s is rejected: it %s", source, weakness)
		}
	}
	if last := len(r.inFile) - 1; last >= 0 && r.isRevoked(r.inFile[last].id) {
		found.add(admin.Warn, "", replaceHint, "the last secret in %s is rejected: it was revoked", source)
	}

	switch {
	case r.readErr != nil:
		found.add(admin.Warn, "", "correct "+source+"; the previous secrets stay in use until a restart",
			"%v", r.readErr)
	case indexByID(r.inFile, oldest.id) < 0:
		found.add(admin.Warn, "", restoreHint,
			"%s lacks the cluster's secret: a restart would exclude %s from the cluster", source, r.opts.Node)
	}
	if r.saveErr != nil {
		found.add(admin.Warn, "", "free disk space on "+r.opts.Node+"; resilver retries automatically", "%v", r.saveErr)
	}
	return found
}

// rotationFindings returns warnings that tell the operator the next step in replacing the cluster secret. It returns
// nothing if only one secret is valid, because no replacement is then in progress.
func (r *Keyring) rotationFindings(peers Peers) (found findings) {
	if len(r.valid) == 1 {
		return nil
	}

	newest := r.valid[len(r.valid)-1]
	lacksNewest := func(p Peer) bool { return p.Lacks(newest.id) && !r.hasOtherSecret(p) }
	lackingDataNodes := peers.NamesWhere(func(p Peer) bool { return lacksNewest(p) && !p.Arbiter })
	lackingArbiters := peers.NamesWhere(func(p Peer) bool { return lacksNewest(p) && p.Arbiter })

	if len(lackingDataNodes) > 0 {
		found.add(admin.Warn, "", "add the new secret on those nodes too, then run `resilver secret end`",
			"a new secret is valid on %s, but not yet on %s", r.opts.Node, strings.Join(lackingDataNodes, ", "))
	}
	for _, arbiter := range lackingArbiters {
		found.add(admin.Warn, arbiter, CredentialHint(arbiter)+", then run `resilver secret end`",
			"the arbiter %s has no credential for the new secret yet", arbiter)
	}
	if len(found) == 0 {
		found.add(admin.Warn, "", "run `resilver secret end`",
			"a new secret is valid, and the old one is not revoked yet")
	}
	return found
}
