package semisync

import (
	"context"
	"errors"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// activate records that semi-sync is managed, once no node has an obstacle. Semi-sync that an operator has set up
// stays on throughout.
func (c *Controller) activate(ctx context.Context, record *state.PrimaryRecord, mode state.SemiSyncMode) (bool, error) {
	members := c.opts.Members()
	request := model.SemiSyncRequest{LoadPlugins: true, ListObstacles: true}
	statuses, failures := c.ask(ctx, members, request, activateTimeout)

	next := &state.ManagedSemiSync{Mode: mode}
	for _, node := range members {
		if obstacles := Obstacles(node, statuses[node], failures[node]); len(obstacles) > 0 {
			c.obstacle.Store(&obstacles[0])
			return false, errors.New(obstacles[0].Reason + ": " + obstacles[0].Fix)
		}
		if !statuses[node].Off {
			next.Put(state.Acknowledger{Node: node})
		}
	}

	server := c.opts.Server.Observe(ctx)
	if !server.Writable() {
		return false, nil
	}
	if server.SemiSync.On && !server.SemiSync.FellBackToAsync {
		next.WaitFor = max(1, server.SemiSync.RequiredAcks)
	}

	c.obstacle.Store(nil)
	return true, c.commit(ctx, record, next)
}

// Obstacles returns a node's obstacles, given its answer to a request with ListObstacles or the error of that request.
func Obstacles(node string, status model.SemiSyncStatus, err error) []model.SemiSyncObstacle {
	var obstacle model.SemiSyncObstacle
	switch {
	case errors.Is(err, model.ErrOlderRelease):
		obstacle.Reason = "the sidecar on " + node + " is an older release"
		obstacle.Fix = "upgrade resilver on " + node
	case err != nil:
		obstacle.Reason = "the sidecar on " + node + " is unreachable"
		obstacle.Fix = "start resilver on " + node + ", or restore the network"
	case status.ServerStart.IsZero():
		obstacle.Reason = "mysqld on " + node + " is not responding"
		obstacle.Fix = "start mysqld on " + node
	default:
		return status.Obstacles
	}
	return []model.SemiSyncObstacle{obstacle}
}

// deactivate turns semi-sync off and removes the record. If it were left on, commits would block as soon as the
// replicas had restarted.
func (c *Controller) deactivate(ctx context.Context, record *state.PrimaryRecord) (bool, error) {
	if record.SemiSync.Mode != state.SemiSyncManual {
		next := record.SemiSync.Clone()
		next.Mode = state.SemiSyncManual
		next.WaitFor = 0
		next.Guaranteed = 0
		for i := range next.Acknowledgers {
			next.Acknowledgers[i].Leaving = true
		}
		return true, c.commit(ctx, record, next)
	}

	if err := c.configureServer(ctx, record); err != nil {
		return false, err
	}
	c.ask(ctx, c.liveReplicas(), model.SemiSyncRequest{Epoch: record.Epoch}, statusTimeout) // one that stays on does no harm
	return true, c.commit(ctx, record, nil)
}
