package semisync

import (
	"context"
	"errors"
	"maps"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// activate makes resilver start managing semi-sync. It saves the first semi-sync record in Raft, which says which
// replicas acknowledge commits and how many a commit waits for. The boolean result says whether it has tried to save
// that record. It does nothing while the server is not writable. It fails if any node reports a reason why resilver
// cannot manage semi-sync there. Semi-sync that an operator has set up stays on throughout.
func (c *Controller) activate(ctx context.Context, record *state.PrimaryRecord, mode state.SemiSyncMode) (bool, error) {
	server := c.opts.Server.Observe(ctx)
	if !server.Writable() {
		return false, nil
	}
	statuses := c.Survey(ctx, model.SemiSyncRequest{LoadPlugins: true, ListObstacles: true, Mode: mode, OldNames: server.SemiSync.OldNames()})

	next := &state.ManagedSemiSync{Mode: mode}
	for _, node := range slices.Sorted(maps.Keys(statuses)) {
		if obstacles := statuses[node].Obstacles; len(obstacles) > 0 {
			c.obstacle.Store(&obstacles[0])
			return false, errors.New(obstacles[0].Reason + ": " + obstacles[0].Fix)
		}
		if !statuses[node].Off {
			next.Put(state.Acknowledger{Node: node})
		}
	}

	if server.SemiSync.On && !server.SemiSync.FellBackToAsync {
		next.WaitFor = max(1, server.SemiSync.RequiredAcks)
	}

	c.obstacle.Store(nil)
	return true, c.saveRecord(ctx, record, next)
}

// Survey asks all data nodes for their semi-sync status, and returns it by node. The request should set ListObstacles.
// If a sidecar or its mysqld does not answer, that is returned as the node's obstacle to managed semi-sync. Survey may
// be called on any node.
func (c *Controller) Survey(ctx context.Context, request model.SemiSyncRequest) map[string]model.SemiSyncStatus {
	members := c.opts.Members()
	statuses, failures := c.ask(ctx, members, request, activateTimeout)

	for _, node := range members {
		status := statuses[node]
		status.Obstacles = obstaclesOf(node, status, failures[node])
		statuses[node] = status
	}
	return statuses
}

// obstaclesOf returns what prevents managed semi-sync on a node, given its sidecar's answer or the error of the
// request.
func obstaclesOf(node string, status model.SemiSyncStatus, err error) []model.SemiSyncObstacle {
	var obstacle model.SemiSyncObstacle
	switch {
	case err != nil:
		obstacle.Reason = "the sidecar on " + node + " is unreachable"
		obstacle.Fix = "start resilver on " + node + ", or restore the network"
	case !status.Known():
		obstacle.Reason = "mysqld on " + node + " is not responding"
		obstacle.Fix = "start mysqld on " + node
	default:
		return status.Obstacles
	}
	return []model.SemiSyncObstacle{obstacle}
}

// nextMode returns the mode that managed semi-sync should have now. The policy's mode replaces the current one only if
// it was set for the whole cluster, or if all other nodes accept it. One node's configuration file is not enough,
// because promoting that node would then weaken the guarantee unnoticed.
func (c *Controller) nextMode(ctx context.Context, current state.SemiSyncMode, policy Policy) state.SemiSyncMode {
	switch {
	case policy.Mode == "" || policy.Mode == current:
		return current
	case policy.ClusterWide || c.allNodesAccept(ctx, policy.Mode):
		return policy.Mode
	}
	return current
}

// allNodesAccept reports whether all other data nodes agree to the given semi-sync mode. Each must answer, and report
// no obstacle. A node reports an obstacle if it is configured with a different mode.
func (c *Controller) allNodesAccept(ctx context.Context, mode state.SemiSyncMode) bool {
	statuses, _ := c.ask(ctx, c.liveReplicas(), model.SemiSyncRequest{Mode: mode}, statusTimeout)
	accepting := count(slices.Collect(maps.Keys(statuses)), func(node string) bool { return len(statuses[node].Obstacles) == 0 })
	return accepting == len(c.opts.Members())-1
}

// deactivate takes one of the two steps with which resilver stops managing semi-sync, and reports whether it has tried
// to change the semi-sync record in Raft. The first step records that no replica should acknowledge commits. The second
// turns semi-sync off on the servers, and removes that record. If semi-sync were left on, commits would block as soon
// as the replicas had restarted.
func (c *Controller) deactivate(ctx context.Context, record *state.PrimaryRecord) (bool, error) {
	if record.SemiSync.Mode != state.SemiSyncManual {
		next := record.SemiSync.Clone()
		next.Mode = state.SemiSyncManual
		next.WaitFor = 0
		next.Guaranteed = 0
		for i := range next.Acknowledgers {
			next.Acknowledgers[i].Leaving = true
		}
		return true, c.saveRecord(ctx, record, next)
	}

	if err := c.configureServer(ctx, record); err != nil {
		return false, err
	}
	// This request makes the replicas turn semi-sync off. A replica that misses it does no harm.
	c.ask(ctx, c.liveReplicas(), model.SemiSyncRequest{Epoch: record.Epoch}, statusTimeout)
	return true, c.saveRecord(ctx, record, nil)
}
