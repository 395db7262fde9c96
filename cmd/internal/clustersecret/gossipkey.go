package clustersecret

import (
	"bytes"
	"context"
	"slices"
	"time"

	"resilver/config"
	"resilver/gossip"
	"resilver/watchdog/model"
)

// keyRotationDelay is how long a node waits for the leader to rotate the gossip key, and between its own attempts.
const keyRotationDelay = 20 * time.Second

const pendingGossipKey = "gossip key rotation in progress"

// NewGossipKey generates a gossip encryption key. If there is a cluster secret, a data node appends a MAC that ties the
// key to that secret. It returns "" if gossip is not encrypted, so that gossip stays unencrypted. keyring is
// nil outside containers.
func NewGossipKey(cfg *config.Config, keyring *Keyring) string {
	switch {
	case cfg.Cluster.GossipKeyFile == "":
		return ""
	case keyring != nil:
		return keyring.Seal(gossip.NewKey())
	}
	return gossip.NewKey()
}

// isGossipKeyStale reports whether someone with a revoked cluster secret may know the newest gossip key. If Raft has
// recorded a key, that key is stale unless it carries the MAC of a valid secret. If Raft has recorded none, gossip uses
// a key derived from the sidecar's initial secret. That key is stale once the initial secret is no longer the oldest
// valid one.
func (k *DataNode) isGossipKeyStale() bool {
	if key := k.roster.Raft.LatestGossipKey(); key != "" {
		return !k.keyring.IsSealed(key)
	}
	return k.roster.Config.Cluster.GossipKeyFile != "" && k.initialSecretID != k.keyring.Status().Valid[0]
}

// rotateStaleGossipKey asks the cluster for a new gossip key if the current one is stale. A key is stale if someone
// with a revoked cluster secret may know it. The function does nothing while a peer still accepts the revoked secret,
// because that peer would reveal the new key too. The Raft leader asks at once, and the other nodes only after
// keyRotationDelay. They must ask too, because sometimes only a node that started with the old key can tell that it is
// stale.
func (k *DataNode) rotateStaleGossipKey(ctx context.Context, others Peers) {
	oldestValid := k.keyring.Status().Valid[0]
	peerDisagrees := slices.ContainsFunc(others, func(p Peer) bool {
		return p.ValidSecrets() != nil && p.ValidSecrets()[0] != oldestValid
	})
	if !k.isGossipKeyStale() || peerDisagrees || !k.keyring.QuorumAgrees(others) {
		k.rotationNotDueAt = time.Now()
		return
	}

	isLeader := k.roster.Raft.State().Leader == k.roster.Config.Node.Name
	waitsForLeader := !isLeader && time.Since(k.rotationNotDueAt) < keyRotationDelay
	if waitsForLeader || time.Since(k.rotationTriedAt) < keyRotationDelay {
		return
	}

	k.rotationTriedAt = time.Now()
	newKey := NewGossipKey(k.roster.Config, k.keyring)
	if err := k.roster.Raft.Remove(ctx, model.Removal{By: "resilver"}, newKey); err != nil && ctx.Err() == nil {
		k.logger.Warn("cannot rotate the gossip key yet", "error", err)
	}
}

// isGossipKeyRotating reports whether a change of the gossip key is still in progress on this node. That is so while
// gossip accepts more than one key, or does not use the newest key that Raft has recorded.
func (k *syncer) isGossipKeyRotating() bool {
	newest, err := gossip.ParseKeys([]byte(k.roster.Raft.LatestGossipKey()))
	keyInUse, keyCount := k.roster.Gossip.KeyringStatus()
	return err == nil && (keyCount > 1 || !bytes.Equal(keyInUse, newest[0]))
}
