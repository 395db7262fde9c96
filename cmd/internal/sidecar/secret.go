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

// sharedSecret keeps what a data node derives from the cluster secret consistent with the other nodes: certificates,
// accounts and the gossip key. It is nil outside containers.
type sharedSecret struct {
	*secretSync

	sidecar         *Sidecar
	accounts        *accounts.Reconciler
	initialSecretID string // the secret from which the key in cluster.gossip_key_file was derived

	// Only the goroutine of run uses these two fields.
	rotationNotDueAt time.Time // when a rotation of the gossip key was last found unnecessary or premature
	rotationTriedAt  time.Time // when this node last requested one
}

// buildSecret builds the components that keep this node's certificates, MySQL accounts and gossip key in step with the
// cluster secret, from which they are derived. It does nothing outside containers.
func (s *Sidecar) buildSecret() (err error) {
	if s.opts.Secret == nil {
		return nil
	}
	shared := &sharedSecret{
		secretSync:       newSecretSync(&s.member),
		sidecar:          s,
		initialSecretID:  s.opts.Secret.Status().Valid[0],
		rotationNotDueAt: time.Now(),
	}
	s.secret = shared

	replication := s.cfg.MySQL.Replication
	hasCustomPassword := replication.User == clustersecret.ReplicationUser &&
		replication.PasswordFile != shared.keyring.KeyFilePath(clustersecret.ReplicationFile)
	if hasCustomPassword {
		shared.keyring.SetCustomPassword(s.initialReplicationPassword)
	}

	shared.accounts, err = accounts.New(accounts.Options{
		Server:              s.server,
		Replication:         s.replication,
		Source:              mysqld.LiveServer{Server: s.server}.SourceConfig,
		TryLogin:            s.refusedLogins.TryLogin,
		Files:               s.files,
		Logger:              s.opts.Logger,
		User:                clustersecret.ReplicationUser,
		SidecarPasswordFile: s.cfg.MySQL.PasswordFile,
		DesiredPasswords:    shared.desiredPasswords,
		SecretHasQuorum:     func(ctx context.Context) bool { return shared.keyring.QuorumAgrees(shared.syncWithPeers(ctx)) },
		IsPrimary:           func() bool { return new(s.loop.Serving()).WhyNotPrimary() == "" },
		NodesWithWrongAccount: func(context.Context) []string {
			return shared.lastPeers.Load().NamesWhere(func(p clustersecret.Peer) bool {
				return p.Reported != nil && p.Reported.AccountDiffers
			})
		},
	})
	return err
}

// desiredPasswords returns the passwords that the sidecar's MySQL account and the replication account should have. It
// sets a password only if resilver has created that account. For an account that the operator has configured, the
// password stays empty, so that the account is left alone.
func (k *sharedSecret) desiredPasswords() (passwords accounts.Passwords) {
	cfg := k.sidecar.cfg.MySQL
	if filepath.Base(cfg.PasswordFile) == bundle.PasswordFile {
		passwords.Sidecar, _ = k.keyring.Passwords()
	}
	if cfg.Replication.User == clustersecret.ReplicationUser {
		passwords.Replication = k.sidecar.replicationPassword()
	}
	return passwords
}

// replicationPassword returns the current password of the replication account, which the configuration section
// mysql.replication names. If the password is derived from the cluster secret, it changes with that secret. Otherwise
// it is the one that was read at the sidecar's start.
func (s *Sidecar) replicationPassword() secret.Secret {
	if ring := s.opts.Secret; ring != nil && s.cfg.MySQL.Replication.PasswordFile == ring.KeyFilePath(clustersecret.ReplicationFile) {
		_, password := ring.Passwords()
		return password
	}
	return s.initialReplicationPassword
}

// run keeps this node's cluster secrets in step with those of the other nodes, and replaces the gossip key if the
// holder of a revoked secret may know it. It runs until ctx is cancelled.
func (k *sharedSecret) run(ctx context.Context) error {
	return k.runSync(ctx, k.isGossipKeyStale, k.rotateStaleGossipKey)
}

// findings returns the problems with the cluster secret, according to the peers' last responses. It returns nothing if
// k is nil, as it is outside containers, where there is no cluster secret.
func (k *sharedSecret) findings() []admin.Finding {
	if k == nil {
		return nil
	}
	return k.lastFindings()
}

// findingsNow queries the peers, and then returns the problems with the cluster secret. It returns nothing if k is nil.
func (k *sharedSecret) findingsNow(ctx context.Context) []admin.Finding {
	if k != nil {
		k.syncWithPeers(ctx)
	}
	return k.findings()
}

// status rereads the secret file, and returns the IDs of this node's cluster secrets. The result also lists the
// passwords and keys that have yet to be updated. It is the zero value if k is nil, as it is outside containers, where
// there is no cluster secret.
func (k *sharedSecret) status() model.Secrets {
	if k == nil {
		return model.Secrets{}
	}

	status := k.keyring.Reload()
	accountState := k.accounts.State()
	status.AccountDiffers = accountState.AccountDiffers
	if accountState.Pending != "" {
		status.Pending = append(status.Pending, accountState.Pending)
	}
	if k.isGossipKeyStale() || k.isGossipKeyRotating() {
		status.Pending = append(status.Pending, pendingGossipKey)
	}
	return status
}

// isGossipKeyStale reports whether someone with a revoked cluster secret may know the newest gossip key. If Raft has
// recorded a key, that key is stale unless it carries the MAC of a valid secret. If Raft has recorded none, gossip uses
// a key derived from the sidecar's initial secret. That key is stale once the initial secret is no longer the oldest
// valid one.
func (k *sharedSecret) isGossipKeyStale() bool {
	if key := k.sidecar.latestGossipKey(); key != "" {
		return !k.keyring.IsSealed(key)
	}
	return k.sidecar.cfg.Cluster.GossipKeyFile != "" && k.initialSecretID != k.keyring.Status().Valid[0]
}

// rotateStaleGossipKey asks the cluster for a new gossip key if the current one is stale. A key is stale if someone
// with a revoked cluster secret may know it. The function does nothing while a peer still accepts the revoked secret,
// because that peer would reveal the new key too. The Raft leader asks at once, and the other nodes only after
// keyRotationDelay. They must ask too, because sometimes only a node that started with the old key can tell that it is
// stale.
func (k *sharedSecret) rotateStaleGossipKey(ctx context.Context, others clustersecret.Peers) {
	oldestValid := k.keyring.Status().Valid[0]
	peerDisagrees := slices.ContainsFunc(others, func(p clustersecret.Peer) bool {
		return p.ValidSecrets() != nil && p.ValidSecrets()[0] != oldestValid
	})
	if !k.isGossipKeyStale() || peerDisagrees || !k.keyring.QuorumAgrees(others) {
		k.rotationNotDueAt = time.Now()
		return
	}

	isLeader := k.sidecar.raft.State().Leader == k.sidecar.cfg.Node.Name
	waitsForLeader := !isLeader && time.Since(k.rotationNotDueAt) < keyRotationDelay
	if waitsForLeader || time.Since(k.rotationTriedAt) < keyRotationDelay {
		return
	}

	k.rotationTriedAt = time.Now()
	if err := k.sidecar.removeAndRotateGossipKey(ctx, model.Removal{By: "resilver"}); err != nil && ctx.Err() == nil {
		k.sidecar.opts.Logger.Warn("cannot rotate the gossip key yet", "error", err)
	}
}

// refuseWeakSecret keeps a new cluster from being created with a guessable cluster secret. The parameter decision says
// whether a new container's mysqld starts as the primary or as a replica. If the secret is weak, the result is a
// decision to keep waiting, with the reason. The decision is returned unchanged if the secret is strong, if the node
// starts as a replica, or if the cluster has ever had a primary.
func (k *sharedSecret) refuseWeakSecret(decision policy.FirstStart, view state.View) policy.FirstStart {
	if k == nil || decision.Role == state.RoleReplica || view.Primary != nil || k.keyring.WeakReason() == "" {
		return decision
	}

	reason := fmt.Sprintf("cannot create a new cluster with the secret in %s, which %s: replace it with the output of `%s`, and restart all nodes",
		k.keyring.Source(), k.keyring.WeakReason(), clustersecret.GenerateCommand)
	if decision.Role == state.RoleUnknown {
		reason += "; if the secret belongs to an existing cluster: " + decision.Reason
	}
	return policy.FirstStart{Role: state.RoleUnknown, Reason: reason}
}

// accountVerifiedAt returns [accounts.State.AccountVerifiedAt], or the zero time if there is no cluster secret.
func (k *sharedSecret) accountVerifiedAt() time.Time {
	if k == nil {
		return time.Time{}
	}
	return k.accounts.State().AccountVerifiedAt
}
