package sidecar

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"resilver/cmd/internal/clustersecret"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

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

	key := s.raft.LatestGossipKey()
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
	before := s.raft.LatestGossipKey()
	if err := s.raft.Remove(ctx, model.Removal{By: by}, s.newGossipKey()); err != nil {
		return err
	}
	return retry.Until(ctx, keyRotationTimeout, keyRotationTimeout/60, func() (bool, error) {
		if s.raft.LatestGossipKey() == before {
			return false, errKeyRotationDeferred
		}
		return true, nil
	})
}

var errKeyRotationDeferred = errors.New("the key will be rotated once no sidecar runs an older release: see `resilver node list`")

func (s *member) newGossipKey() string { return clustersecret.NewGossipKey(s.cfg, s.opts.Secret) }
