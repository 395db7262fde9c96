package sidecar

import (
	"context"

	"resilver/cmd/internal/clustersecret"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func (a *Arbiter) buildSecret() error {
	if a.opts.Secret != nil {
		a.secret = newSecretSync(&a.member)
	}
	return nil
}

// runSecretSync takes part in rotations of the cluster secret until ctx is cancelled. Unlike a data node, an arbiter
// never replaces the gossip key. It lacks the secret, so it cannot tell whether that key was created under a secret
// that is now revoked.
func (a *Arbiter) runSecretSync(ctx context.Context) error {
	if a.secret == nil {
		return nil
	}
	return a.secret.runSync(ctx, func() bool { return false }, func(context.Context, clustersecret.Peers) {})
}

// secretStatus reports the secrets for which the arbiter has keys.
func (a *Arbiter) secretStatus() model.Secrets {
	if a.secret == nil {
		return model.Secrets{}
	}

	own := a.secret.keyring.Reload()
	if a.secret.isGossipKeyRotating() {
		own.Pending = append(own.Pending, pendingGossipKey)
	}
	return own
}

func (a *Arbiter) secretFindings() []admin.Finding {
	if a.secret == nil {
		return nil
	}
	return a.secret.lastFindings()
}

// Secrets asks all nodes which secrets they have.
func (a arbiterAPI) Secrets(ctx context.Context) (admin.Secrets, error) {
	if a.secret == nil {
		return admin.Secrets{}, errNoSecret
	}
	return a.secret.survey(ctx, a.secretStatus), nil
}
