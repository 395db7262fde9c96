package sidecar

import (
	"context"

	"resilver/cmd/internal/clustersecret"
	"resilver/config/secret"
	"resilver/healing/accounts"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/admin"
)

// buildSecret builds the components that keep this node's certificates, MySQL accounts and gossip key in step with the
// cluster secret, from which they are derived. It does nothing outside containers.
func (s *Sidecar) buildSecret() (err error) {
	if s.opts.Secret == nil {
		return nil
	}

	s.secret, err = clustersecret.NewDataNode(clustersecret.DataNodeOptions{
		Keyring:             s.opts.Secret,
		Roster:              s.roster(),
		ReplicationPassword: s.initialReplicationPassword,
		Logger:              s.opts.Logger,
		Accounts: accounts.Options{
			Server:      s.server,
			Replication: s.replication,
			Source:      mysqld.LiveServer{Server: s.server}.SourceConfig,
			TryLogin:    s.refusedLogins.TryLogin,
			Files:       s.files,
			Logger:      s.opts.Logger,
			IsPrimary:   func() bool { return new(s.loop.Serving()).WhyNotPrimary() == "" },
		},
	})
	return err
}

func (a *Arbiter) buildSecret() error {
	if a.opts.Secret != nil {
		a.secret = clustersecret.NewArbiter(a.opts.Secret, a.roster(), a.opts.Logger)
	}
	return nil
}

// replicationPassword returns the current password of the replication account.
func (s *Sidecar) replicationPassword() secret.Secret {
	return clustersecret.ReplicationPassword(s.cfg, s.opts.Secret, s.initialReplicationPassword)
}

// Secrets asks all nodes which secrets they have.
func (d *daemon) Secrets(ctx context.Context) (admin.Secrets, error) { return d.secret.Secrets(ctx) }

// Secrets asks all nodes which secrets they have.
func (a arbiterAPI) Secrets(ctx context.Context) (admin.Secrets, error) { return a.secret.Secrets(ctx) }

// RevokeOldSecrets revokes all cluster secrets on this node except the newest.
func (d *daemon) RevokeOldSecrets(ctx context.Context, req admin.RevokeSecretsRequest, _ string) (admin.Secrets, error) {
	return d.secret.RevokeOldSecrets(ctx, req)
}
