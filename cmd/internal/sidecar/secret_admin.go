package sidecar

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/cmd/internal/clustersecret"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

// secretSwitchTimeout is how long the nodes may take to switch to the secret that an operator has chosen.
const secretSwitchTimeout = 12 * time.Second

var errNoSecret = admin.Usage("only nodes in containers derive their keys from a secret; see docs/install.md for how to rotate this cluster's keys")

// Secrets asks all nodes which secrets they have.
func (d *daemon) Secrets(ctx context.Context) (admin.Secrets, error) {
	if d.secret == nil {
		return admin.Secrets{}, errNoSecret
	}
	return d.secret.survey(ctx, d.secret.status), nil
}

// RevokeOldSecrets switches every node that has the newest secret to it, and then revokes the older ones on this node.
func (d *daemon) RevokeOldSecrets(ctx context.Context, r admin.RevokeSecretsRequest, _ string) (admin.Secrets, error) {
	now, err := d.Secrets(ctx)
	if err != nil {
		return now, err
	}
	k, own := d.secret, now.Nodes[0].Valid
	newest := own[len(own)-1]
	if len(own) == 1 {
		if len(k.keyring.Status().Revoked) > 0 && slices.ContainsFunc(now.Nodes, func(n admin.NodeSecrets) bool { return len(n.Pending) > 0 }) {
			return now, nil // it is under way
		}
		why := "only one secret is valid on " + d.cfg.Node.Name + ", which reads " + k.keyring.Source() + ": " + clustersecret.RotationHint
		for _, f := range now.Findings {
			why += "; " + f.Text
		}
		return now, &admin.Error{Code: admin.CodeRefused, Message: why}
	}
	if why := d.revocationBlocker(*k.lastPeers.Load(), newest); why != "" && !r.Force {
		return now, &admin.Error{Code: admin.CodeRefused, Message: why + "; use --force to revoke the old secret anyway, for example if a node is compromised"}
	}
	defer k.keyring.Announce(newest)()
	err = retry.Until(ctx, secretSwitchTimeout, secretBusyInterval/4, func() (bool, error) {
		if late := k.syncWithPeers(ctx).NamesWhere(func(p clustersecret.Peer) bool {
			return slices.Contains(p.ValidSecrets(), newest) && p.Active != newest
		}); len(late) > 0 {
			return false, fmt.Errorf("nothing was revoked because the new secret is not yet used by %s: check their logs", strings.Join(late, ", "))
		}
		return true, nil
	})
	if err != nil && !r.Force {
		return now, err
	}
	if err := k.keyring.RevokeBefore(newest); err != nil {
		return now, err
	}
	d.opts.Logger.Info("old secrets revoked", "valid", newest)
	return d.Secrets(ctx)
}

// revocationBlocker says what would break if only the secret id were valid, or returns "".
func (d *daemon) revocationBlocker(others clustersecret.Peers, id string) string {
	isDown := func(p clustersecret.Peer) bool { return p.ValidSecrets() == nil }
	lack := others.NamesWhere(func(p clustersecret.Peer) bool { return !p.Arbiter && p.Lacks(id) })
	down := others.NamesWhere(isDown)

	// Unlike a data node, an arbiter does not get the new secret from a shared file, so it is easily forgotten.
	arbitersLack := others.NamesWhere(func(p clustersecret.Peer) bool { return p.Arbiter && p.Lacks(id) })
	arbitersDown := others.NamesWhere(func(p clustersecret.Peer) bool { return p.Arbiter && isDown(p) })

	lease, primary := d.raft.State().ActiveLease(), d.raft.Primary()
	switch {
	case len(lack) > 0:
		return "the new secret is not valid on " + strings.Join(lack, ", ") + ": add it to each of them, and upgrade any that runs an older release"
	case len(arbitersLack) > 0:
		return "the arbiter " + arbitersLack[0] + " has no credential for the new secret and would lose its vote: " + clustersecret.CredentialHint(arbitersLack[0])
	case !others.QuorumAccepts(id):
		return "quorum is required: start " + strings.Join(down, ", ")
	case len(arbitersDown) > 0:
		return "the arbiter " + arbitersDown[0] + " does not respond and may have no credential for the new secret: " + clustersecret.CredentialHint(arbitersDown[0]) + ", then start it"
	case primary != nil && slices.Contains(down, primary.Node):
		return primary.Node + " is the primary and does not respond: start it, or promote another node"
	case lease != nil:
		return lease.Holder + " holds the rebuild lease (" + lease.Trigger + ", " + lease.ID + "): wait for it to finish, or run `resilver cancel` on " + lease.Holder
	}
	return ""
}
