package sidecar

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/config/secret"
	"resilver/healing/accounts"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// keyRotationDelay is how long a node waits for the leader to rotate the gossip key, and between its own attempts.
const keyRotationDelay = 20 * time.Second

// sharedSecret keeps what a data node derives from the cluster secret in step with the other nodes: certificates,
// accounts and the gossip key.
type sharedSecret struct {
	*secretSync

	sidecar         *Sidecar
	accounts        *accounts.Reconciler
	initialSecretID string // the secret that the key of cluster.gossip_key_file was made of
	// Of run alone: when a new gossip key was last not called for, and last asked for.
	rotationNotDueAt, rotationTriedAt time.Time
}

func (s *Sidecar) buildSecret() (err error) {
	if s.opts.Secret == nil {
		return nil
	}
	k := &sharedSecret{secretSync: newSecretSync(&s.member), sidecar: s, initialSecretID: s.opts.Secret.Status().Valid[0], rotationNotDueAt: time.Now()}
	s.secret = k
	if r := s.cfg.MySQL.Replication; r.User == clustersecret.ReplicationUser && r.PasswordFile != k.keyring.File(clustersecret.ReplicationFile) {
		k.keyring.SetCustomPassword(s.initialReplicationPassword)
	}
	k.accounts, err = accounts.New(accounts.Options{
		Server: s.server, Threads: s.threads, Source: mysqld.LiveServer{Server: s.server}.SourceConfig, StateDir: s.cfg.StateDir, Logger: s.opts.Logger,
		User: clustersecret.ReplicationUser, SidecarPasswordFile: s.cfg.MySQL.PasswordFile, Desired: k.desiredPasswords,
		SecretHasQuorum: func(ctx context.Context) bool { return k.keyring.QuorumAgrees(k.syncWithPeers(ctx)) },
		Primary:         func() bool { return new(s.loop.Serving()).WhyNotPrimary() == "" },
		Differing: func(context.Context) []string {
			return k.lastPeers.Load().NamesWhere(func(p clustersecret.Peer) bool { return p.Reported != nil && p.Reported.AccountDiffers })
		},
	})
	return err
}

// desiredPasswords are those of the accounts that resilver has made. An operator's own stay his.
func (k *sharedSecret) desiredPasswords() (out accounts.Passwords) {
	m := k.sidecar.cfg.MySQL
	if filepath.Base(m.PasswordFile) == bundle.PasswordFile {
		out.Sidecar, _ = k.keyring.Passwords()
	}
	if m.Replication.User == clustersecret.ReplicationUser {
		out.Replication = k.sidecar.replicationPassword()
	}
	return out
}

// replicationPassword is that of mysql.replication.
func (s *Sidecar) replicationPassword() secret.Secret {
	if ring := s.opts.Secret; ring != nil && s.cfg.MySQL.Replication.PasswordFile == ring.File(clustersecret.ReplicationFile) {
		_, password := ring.Passwords()
		return password
	}
	return s.initialReplicationPassword
}

// run follows the other nodes and rotates the gossip key when necessary, until ctx ends.
func (k *sharedSecret) run(ctx context.Context) error {
	return k.runSync(ctx, k.isGossipKeyStale, k.rotateStaleGossipKey)
}

// findings are based on the peers' last answers. There are none outside containers.
func (k *sharedSecret) findings() []admin.Finding {
	if k == nil {
		return nil
	}
	return k.lastFindings()
}

// findingsNow queries the peers first.
func (k *sharedSecret) findingsNow(ctx context.Context) []admin.Finding {
	if k != nil {
		k.syncWithPeers(ctx)
	}
	return k.findings()
}

// status is what this node has now; nothing outside containers.
func (k *sharedSecret) status() model.Secrets {
	if k == nil {
		return model.Secrets{}
	}
	own, kept := k.keyring.Reload(), k.accounts.State()
	if own.AccountDiffers = kept.Differs; kept.Pending != "" {
		own.Pending = append(own.Pending, kept.Pending)
	}
	if k.isGossipKeyStale() || k.isGossipKeyRotating() {
		own.Pending = append(own.Pending, pendingGossipKey)
	}
	return own
}

// isGossipKeyStale says that the newest gossip key may be known to somebody who has no valid secret.
func (k *sharedSecret) isGossipKeyStale() bool {
	if key := k.sidecar.latestGossipKey(); key != "" {
		return !k.keyring.Sealed(key)
	}
	return k.sidecar.cfg.Cluster.GossipKeyFile != "" && k.initialSecretID != k.keyring.Status().Valid[0]
}

// rotateStaleGossipKey has the group change an old gossip key, once nobody is left who would tell the new one
// to the holder of an ended secret. That is the leader's to do, but only a node that has run by the
// old key of its file may know of it.
func (k *sharedSecret) rotateStaleGossipKey(ctx context.Context, others clustersecret.Peers) {
	oldest := k.keyring.Status().Valid[0]
	behind := slices.ContainsFunc(others, func(p clustersecret.Peer) bool { return p.ValidSecrets() != nil && p.ValidSecrets()[0] != oldest })
	if !k.isGossipKeyStale() || behind || !k.keyring.QuorumAgrees(others) {
		k.rotationNotDueAt = time.Now()
		return
	}
	leads := k.sidecar.raft.State().Leader == k.sidecar.cfg.Node.Name
	if !leads && time.Since(k.rotationNotDueAt) < keyRotationDelay || time.Since(k.rotationTriedAt) < keyRotationDelay {
		return
	}
	k.rotationTriedAt = time.Now()
	if err := k.sidecar.removeAndRotateGossipKey(ctx, model.Removal{By: "resilver"}); err != nil && ctx.Err() == nil {
		k.sidecar.opts.Logger.Warn("cannot rotate the gossip key yet", "error", err)
	}
}

// refuseWeakSecret keeps a cluster from being begun with a secret that can be guessed. One that has
// a primary, or had, is older than this rule.
func (k *sharedSecret) refuseWeakSecret(first policy.FirstStart, view state.View) policy.FirstStart {
	if k == nil || first.Role == state.RoleReplica || view.Primary != nil || k.keyring.WeakReason() == "" {
		return first
	}
	why := fmt.Sprintf("cannot create a new cluster with the secret in %s, which %s: replace it with the output of `%s`, and restart all nodes",
		k.keyring.Source(), k.keyring.WeakReason(), clustersecret.GenerateCommand)
	if first.Role == state.RoleUnknown {
		why += "; if the secret belongs to an existing cluster: " + first.Reason
	}
	return policy.FirstStart{Role: state.RoleUnknown, Reason: why}
}
