package clustersecret

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

// switchTimeout is how long the nodes may take to switch to the secret that an operator has chosen.
const switchTimeout = 12 * time.Second

// Secrets asks all nodes which secrets they have.
func (k *DataNode) Secrets(ctx context.Context) (admin.Secrets, error) {
	if k == nil {
		return admin.Secrets{}, errNoSecret
	}
	return k.survey(ctx, k.Status), nil
}

// RevokeOldSecrets revokes all cluster secrets on this node except the newest. It first makes the nodes that have the
// newest secret start to use it.
func (k *DataNode) RevokeOldSecrets(ctx context.Context, req admin.RevokeSecretsRequest) (admin.Secrets, error) {
	before, err := k.Secrets(ctx)
	if err != nil {
		return before, err
	}
	validHere := before.Nodes[0].Valid // this node is listed first
	newest := validHere[len(validHere)-1]
	if len(validHere) == 1 {
		return before, k.nothingToRevokeError(before)
	}
	if blocker := k.revocationBlocker(*k.lastPeers.Load(), newest); blocker != "" && !req.Force {
		return before, admin.RefusedError(blocker + "; use --force to revoke the old secret anyway, for example if a node is compromised")
	}

	stopAnnouncing := k.keyring.AnnounceRevocation(newest)
	defer stopAnnouncing()
	if err := k.awaitSecretInUse(ctx, newest); err != nil && !req.Force {
		return before, err
	}

	if err := k.keyring.RevokeBefore(newest); err != nil {
		return before, err
	}
	k.logger.Info("old secrets revoked", "valid", newest)
	return k.Secrets(ctx)
}

// nothingToRevokeError returns the error for an operator who asks to revoke old secrets on a node that has only one
// valid secret. It returns nil if an earlier revocation is still taking effect on some node, so that repeating the
// command succeeds.
func (k *DataNode) nothingToRevokeError(secrets admin.Secrets) error {
	keyring := k.keyring
	hasPendingChanges := func(n admin.NodeSecrets) bool { return len(n.Pending) > 0 }
	if len(keyring.Status().Revoked) > 0 && slices.ContainsFunc(secrets.Nodes, hasPendingChanges) {
		return nil
	}

	message := "only one secret is valid on " + k.roster.Config.Node.Name + ", which reads " + keyring.Source() + ": " + RotationHint
	for _, finding := range secrets.Findings {
		message += "; " + finding.Text
	}
	return admin.RefusedError(message)
}

// awaitSecretInUse waits until every peer that has the given secret uses it, for at most switchTimeout.
func (k *DataNode) awaitSecretInUse(ctx context.Context, secretID string) error {
	return retry.Until(ctx, switchTimeout, busyInterval/4, func() (bool, error) {
		notSwitched := k.syncWithPeers(ctx).NamesWhere(func(p Peer) bool {
			return slices.Contains(p.ValidSecrets(), secretID) && p.Active != secretID
		})
		if len(notSwitched) > 0 {
			return false, fmt.Errorf("nothing was revoked because the new secret is not yet used by %s: check their logs",
				strings.Join(notSwitched, ", "))
		}
		return true, nil
	})
}

// revocationBlocker says what would break if all cluster secrets except secretID were revoked. It returns "" if nothing
// would.
func (k *DataNode) revocationBlocker(others Peers, secretID string) string {
	isDown := func(p Peer) bool { return p.ValidSecrets() == nil }
	dataNodesLacking := others.NamesWhere(func(p Peer) bool { return !p.Arbiter && p.Lacks(secretID) })
	down := others.NamesWhere(isDown)

	// Unlike a data node, an arbiter does not get the new secret from a shared file, so it is easily forgotten.
	arbitersLacking := others.NamesWhere(func(p Peer) bool { return p.Arbiter && p.Lacks(secretID) })
	arbitersDown := others.NamesWhere(func(p Peer) bool { return p.Arbiter && isDown(p) })

	lease := k.roster.Raft.State().ActiveLease()
	primary := k.roster.Raft.Primary()
	switch {
	case len(dataNodesLacking) > 0:
		return "the new secret is not valid on " + strings.Join(dataNodesLacking, ", ") + ": add it to each of them"
	case len(arbitersLacking) > 0:
		return "the arbiter " + arbitersLacking[0] + " has no credential for the new secret and would lose its vote: " + CredentialHint(arbitersLacking[0])
	case !others.QuorumAccepts(secretID):
		return "quorum is required: start " + strings.Join(down, ", ")
	case len(arbitersDown) > 0:
		return "the arbiter " + arbitersDown[0] + " does not respond and may have no credential for the new secret: " + CredentialHint(arbitersDown[0]) + ", then start it"
	case primary != nil && slices.Contains(down, primary.Node):
		return primary.Node + " is the primary and does not respond: start it, or promote another node"
	case lease != nil:
		return lease.Holder + " holds the rebuild lease (" + lease.Trigger + ", " + lease.ID + "): wait for it to finish, or run `resilver cancel` on " + lease.Holder
	}
	return ""
}
