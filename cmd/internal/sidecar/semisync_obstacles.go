package sidecar

import (
	"context"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// semiSyncObstacles lists what keeps resilver from managing semi-sync on this node's running server.
func (s *Sidecar) semiSyncObstacles(_ context.Context, obs state.Observation) []model.SemiSyncObstacle {
	if obs.SemiSync.HasPlugins() {
		return nil
	}
	node := s.cfg.Node.Name
	return []model.SemiSyncObstacle{{Reason: node + " lacks a semi-sync plugin", Fix: "run `resilver doctor` on " + node}}
}
