package checkup

import (
	"context"
	"errors"
	"strings"

	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// SemiSyncObstacles lists what keeps resilver from managing semi-sync on this node's running server.
func (c Local) SemiSyncObstacles(ctx context.Context, obs state.Observation) []model.SemiSyncObstacle {
	node := c.Config.Node.Name
	settings, settingsErr := c.Variables(ctx)
	enabledBy, optionsErr := c.Instance.SemiSyncAtStart(ctx, obs)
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
		grants, _ := c.Server.MissingPluginGrants(ctx) // if this fails, the attempt to load them reports the cause
		for _, grant := range grants {
			obstacles = append(obstacles, model.SemiSyncObstacle{
				Reason: "the sidecar on " + node + " may not load the semi-sync plugins",
				Fix:    "run as root on the primary: " + grant,
			})
		}
	}
	return obstacles
}
