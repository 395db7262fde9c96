package sidecar

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"resilver/gossip"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// removeAndRotateGossipKey records in Raft that a node is removed from the cluster, together with a new gossip key. If
// removal names no node, it only rotates the key.
func (s *member) removeAndRotateGossipKey(ctx context.Context, removal model.Removal) error {
	return s.raft.Remove(ctx, removal, s.newGossipKey())
}

// newGossipKey generates a gossip encryption key. If there is a cluster secret, a data node appends a MAC that ties the
// key to that secret. It returns "" if gossip is not encrypted, so that gossip stays unencrypted.
func (s *member) newGossipKey() string {
	switch {
	case s.cfg.Cluster.GossipKeyFile == "":
		return ""
	case s.opts.Secret != nil:
		return s.opts.Secret.Seal(gossip.NewKey())
	}
	return gossip.NewKey()
}

// gossipKeyFile is the file in state_dir that holds the gossip key that has replaced the configured one.
const gossipKeyFile = "gossip.key"

// GossipKey returns the path of a file with the newest gossip key, which may not be in use yet. It first rotates the
// key if the request says so. It returns a path because no secret is sent over the admin socket.
func (s *member) GossipKey(ctx context.Context, req admin.KeyRequest, by string) (admin.KeyResponse, error) {
	if s.cfg.Cluster.GossipKeyFile == "" {
		return admin.KeyResponse{}, admin.UsageErrorf("gossip is not encrypted: set cluster.gossip_key_file on every node")
	}
	if req.New {
		if err := s.rotateGossipKeyAndWait(ctx, by); err != nil {
			return admin.KeyResponse{}, err
		}
	}

	key := s.latestGossipKey()
	if key == "" {
		return admin.KeyResponse{File: s.cfg.Cluster.GossipKeyFile}, nil
	}
	path := filepath.Join(s.cfg.StateDir, gossipKeyFile)
	return admin.KeyResponse{File: path}, statedir.Save(path, []byte(key))
}

// keyRotationTimeout is how long to wait for a new gossip key. The Raft leader first asks every member whether it
// supports key rotation.
const keyRotationTimeout = 12 * time.Second

// rotateGossipKeyAndWait requests a new gossip key, and waits until Raft has recorded it.
func (s *member) rotateGossipKeyAndWait(ctx context.Context, by string) error {
	before := s.latestGossipKey()
	if err := s.removeAndRotateGossipKey(ctx, model.Removal{By: by}); err != nil {
		return err
	}
	return retry.Until(ctx, keyRotationTimeout, keyRotationTimeout/60, func() (bool, error) {
		if s.latestGossipKey() == before {
			return false, errKeyRotationDeferred
		}
		return true, nil
	})
}

var errKeyRotationDeferred = errors.New("the key will be rotated once no sidecar runs an older release: see `resilver node list`")

// latestGossipKey returns the newest gossip key that Raft has recorded, or "" if the configured key still applies.
func (s *member) latestGossipKey() string {
	changes := s.raft.GossipKeys()
	if len(changes) == 0 {
		return ""
	}
	return changes[len(changes)-1].Key
}
