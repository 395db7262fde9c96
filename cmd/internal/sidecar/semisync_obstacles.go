package sidecar

import (
	"context"
	"errors"
	"strings"

	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// semiSyncObstacles lists what keeps resilver from managing semi-sync on this node's running server.
func (s *Sidecar) semiSyncObstacles(ctx context.Context, obs state.Observation) []model.SemiSyncObstacle {
	node := s.cfg.Node.Name
	settings, settingsErr := s.checkup().Variables(ctx)
	enabledBy, optionsErr := s.instance.SemiSyncAtStart(ctx, obs)
	if err := errors.Join(settingsErr, optionsErr); err != nil {
		return []model.SemiSyncObstacle{{
			Reason: "the server options of " + node + " cannot be read",
			Fix:    "fix this error on " + node + ": " + state.OneLine(err.Error()),
		}}
	}

	obstacles := doctor.DurabilityObstacles(node, settings)
	if len(enabledBy) > 0 {
		obstacles = append(obstacles, model.SemiSyncObstacle{
			Reason: "mysqld on " + node + " would start with semi-sync enabled",
			Fix:    "on " + node + ", remove the rpl_semi_sync_*_enabled options from " + strings.Join(enabledBy, ", ") + " (`RESET PERSIST name` removes a persisted one); only a command line option needs a restart",
		})
	}

	if !obs.SemiSync.HasPlugins() {
		grants, _ := s.server.MissingPluginGrants(ctx) // if this fails, the attempt to load them reports the cause
		for _, grant := range grants {
			obstacles = append(obstacles, model.SemiSyncObstacle{
				Reason: "the sidecar on " + node + " may not load the semi-sync plugins",
				Fix:    "run as root on the primary: " + grant,
			})
		}
	}
	return obstacles
}

// gatherSemiSyncFacts returns the input for the checks of `resilver doctor` on semi-sync that resilver manages. If
// there is a primary and resilver is to manage semi-sync, it asks every node for its semi-sync status and for any
// obstacles to managing it. liveStates holds the nodes' current semi-sync states by node name.
func (s *Sidecar) gatherSemiSyncFacts(ctx context.Context, liveStates map[string]doctor.LiveState) doctor.SemiSync {
	cluster := s.raft.State()
	facts := doctor.SemiSync{Mode: s.semiSyncMode(), Record: cluster.Primary.ManagedSemiSync()}
	if cluster.Primary == nil || !facts.Wanted() {
		return facts
	}

	ctx, cancel := context.WithTimeout(ctx, liveStateTimeout)
	defer cancel()

	request := model.SemiSyncRequest{
		ListObstacles: true,
		Mode:          facts.Mode,
		OldNames:      liveStates[cluster.Primary.Node].SemiSync.OldNames(),
	}
	if facts.Record != nil {
		request.Mode = facts.Record.Mode
	}
	if _, known := liveStates[cluster.Primary.Node]; !known {
		request.OldNames = s.latest.Observation().SemiSync.OldNames()
	}
	facts.Nodes = s.role.SemiSyncOfAll(ctx, request)
	return facts
}
