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

// keyTurn is how long a node waits for the leader to rotate the gossip key, and between its own attempts.
const keyTurn = 20 * time.Second

// sharedSecret keeps what a data node derives from the cluster secret in step with the other nodes: certificates,
// accounts and the gossip key.
type sharedSecret struct {
	*secretSync

	s        *Sidecar
	accounts *accounts.Reconciler
	gossips  string // the secret that the key of cluster.gossip_key_file was made of
	// Of run alone: when a new gossip key was last not called for, and last asked for.
	keyFine, keyTried time.Time
}

func (s *Sidecar) buildSecret() (err error) {
	if s.o.Secret == nil {
		return nil
	}
	k := &sharedSecret{secretSync: newSecretSync(&s.member), s: s, gossips: s.o.Secret.Status().Valid[0], keyFine: time.Now()}
	s.secret = k
	if r := s.cfg.MySQL.Replication; r.User == clustersecret.ReplicationUser && r.PasswordFile != k.ring.File(clustersecret.ReplicationFile) {
		k.ring.SetCustomPassword(s.replication)
	}
	k.accounts, err = accounts.New(accounts.Options{
		Server: s.server, Threads: s.threads, Source: mysqld.LiveServer{Server: s.server}.SourceConfig, StateDir: s.cfg.StateDir, Logger: s.o.Logger,
		User: clustersecret.ReplicationUser, SidecarPasswordFile: s.cfg.MySQL.PasswordFile, Desired: k.passwords,
		SecretHasQuorum: func(ctx context.Context) bool { return k.ring.QuorumAgrees(k.syncWithPeers(ctx)) },
		Primary:         func() bool { return new(s.loop.Serving()).WhyNotPrimary() == "" },
		Differing: func(context.Context) []string {
			return k.heard.Load().NamesWhere(func(p clustersecret.Peer) bool { return p.Reported != nil && p.Reported.AccountDiffers })
		},
	})
	return err
}

// passwords are those of the accounts that resilver has made. An operator's own stay his.
func (k *sharedSecret) passwords() (out accounts.Passwords) {
	m := k.s.cfg.MySQL
	if filepath.Base(m.PasswordFile) == bundle.PasswordFile {
		out.Sidecar, _ = k.ring.Passwords()
	}
	if m.Replication.User == clustersecret.ReplicationUser {
		out.Replication = k.s.replicationPassword()
	}
	return out
}

// replicationPassword is that of mysql.replication.
func (s *Sidecar) replicationPassword() secret.Secret {
	if ring := s.o.Secret; ring != nil && s.cfg.MySQL.Replication.PasswordFile == ring.File(clustersecret.ReplicationFile) {
		_, password := ring.Passwords()
		return password
	}
	return s.replication
}

// run follows the other nodes and rotates the gossip key when necessary, until ctx ends.
func (k *sharedSecret) run(ctx context.Context) error {
	return k.follow(ctx, k.gossipKeyStale, k.rotateGossipKey)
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
	own, kept := k.ring.Reload(), k.accounts.State()
	if own.AccountDiffers = kept.Differs; kept.Pending != "" {
		own.Pending = append(own.Pending, kept.Pending)
	}
	if k.gossipKeyStale() || k.gossipKeyRotating() {
		own.Pending = append(own.Pending, pendingGossipKey)
	}
	return own
}

// gossipKeyStale says that the newest gossip key may be known to somebody who has no valid secret.
func (k *sharedSecret) gossipKeyStale() bool {
	if key := k.s.lastKey(); key != "" {
		return !k.ring.Sealed(key)
	}
	return k.s.cfg.Cluster.GossipKeyFile != "" && k.gossips != k.ring.Status().Valid[0]
}

// rotateGossipKey has the group change an old gossip key, once nobody is left who would tell the new one
// to the holder of an ended secret. That is the leader's to do, but only a node that has run by the
// old key of its file may know of it.
func (k *sharedSecret) rotateGossipKey(ctx context.Context, others clustersecret.Peers) {
	oldest := k.ring.Status().Valid[0]
	behind := slices.ContainsFunc(others, func(p clustersecret.Peer) bool { return p.ValidSecrets() != nil && p.ValidSecrets()[0] != oldest })
	if !k.gossipKeyStale() || behind || !k.ring.QuorumAgrees(others) {
		k.keyFine = time.Now()
		return
	}
	leads := k.s.leases.State().Leader == k.s.cfg.Node.Name
	if !leads && time.Since(k.keyFine) < keyTurn || time.Since(k.keyTried) < keyTurn {
		return
	}
	k.keyTried = time.Now()
	if err := k.s.rotateGossipKey(ctx, model.Removal{By: "resilver"}); err != nil && ctx.Err() == nil {
		k.s.o.Logger.Warn("cannot rotate the gossip key yet", "error", err)
	}
}

// blocksFirstStart keeps a cluster from being begun with a secret that can be guessed. One that has
// a primary, or had, is older than this rule.
func (k *sharedSecret) blocksFirstStart(first policy.FirstStart, view state.View) policy.FirstStart {
	if k == nil || first.Role == state.RoleReplica || view.Primary != nil || k.ring.WeakReason() == "" {
		return first
	}
	why := fmt.Sprintf("cannot create a new cluster with the secret in %s, which %s: replace it with the output of `%s`, and restart all nodes",
		k.ring.Source(), k.ring.WeakReason(), clustersecret.GenerateCommand)
	if first.Role == state.RoleUnknown {
		why += "; if the secret belongs to an existing cluster: " + first.Reason
	}
	return policy.FirstStart{Role: state.RoleUnknown, Reason: why}
}
