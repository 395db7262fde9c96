package clustersecret

import (
	"context"
	"log/slog"

	"resilver/cmd/internal/membership"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// Arbiter keeps an arbiter's keyring in step with the other nodes. It is nil outside containers, which all its methods
// allow.
type Arbiter struct{ *syncer }

// NewArbiter returns an Arbiter. It contacts no other node.
func NewArbiter(keyring *Keyring, roster membership.Roster, logger *slog.Logger) *Arbiter {
	return &Arbiter{newSyncer(keyring, roster, logger)}
}

// Run takes part in rotations of the cluster secret until ctx is cancelled. Unlike a data node, an arbiter
// never replaces the gossip key. It lacks the secret, so it cannot tell whether that key was created under a secret
// that is now revoked.
func (a *Arbiter) Run(ctx context.Context) error {
	if a == nil {
		return nil
	}
	return a.runSync(ctx, func() bool { return false }, func(context.Context, Peers) {})
}

// Status reports the secrets for which the arbiter has keys.
func (a *Arbiter) Status() model.Secrets {
	if a == nil {
		return model.Secrets{}
	}

	own := a.keyring.Reload()
	if a.isGossipKeyRotating() {
		own.Pending = append(own.Pending, pendingGossipKey)
	}
	return own
}

// Findings returns the problems with the cluster secret, according to the peers' last responses.
func (a *Arbiter) Findings() []admin.Finding {
	if a == nil {
		return nil
	}
	return a.lastFindings()
}

// Secrets asks all nodes which secrets they have.
func (a *Arbiter) Secrets(ctx context.Context) (admin.Secrets, error) {
	if a == nil {
		return admin.Secrets{}, errNoSecret
	}
	return a.survey(ctx, a.Status), nil
}
