package role

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/replication"
	"resilver/healing/topology/semisync"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file is a replica's part of managed semi-sync. Package semisync describes the protocol.

// pluginBackoff is the pause after a failure to load the plugins.
const pluginBackoff = 10 * time.Second

// rebuildingOrRepairing reports whether a rebuild or repair controls the server's replication.
func (r *Reconciler) rebuildingOrRepairing() bool {
	return r.opts.Standing.leftSemiSync() || r.opts.OutOfService()
}

// SemiSyncStatus makes the semi-sync changes on this node that req asks for, and then returns the node's semi-sync
// status. The status says whether the node acknowledges commits, whether it is eligible to do so, and whether it has
// received the GTIDs in req.Position. A request with StartRound only wakes the primary's semi-sync controller, and gets
// an empty answer. It implements [model.Peer].
func (r *Reconciler) SemiSyncStatus(ctx context.Context, req model.SemiSyncRequest) (model.SemiSyncStatus, error) {
	var status model.SemiSyncStatus
	if req.StartRound {
		r.semiSync.Trigger()
		return status, nil
	}

	if req.Epoch != 0 && r.probesWaitForDisk() {
		return r.statusWithoutProbe(ctx, req.Epoch)
	}

	var obs state.Observation
	err := r.withActionLock(ctx, func(ctx context.Context) error {
		record, self, err := r.applySemiSyncRequest(ctx, req)
		if err == nil {
			obs = self.Observation
			status = r.describeReplicaSide(ctx, record, &self)
			status.Obstacles = r.pluginObstacles(req, &obs)
		}
		return err
	})
	if err != nil {
		return status, err
	}

	if req.ListObstacles && obs.Reachable {
		status.Obstacles = slices.Concat(r.opts.SemiSyncObstacles(ctx, obs), status.Obstacles)
	}
	status.Obstacles = append(status.Obstacles, r.modeObstacles(req.Mode)...)
	status.HasPosition = status.Connected && r.awaitReceived(ctx, req.Position, obs)
	return status, nil
}

// applySemiSyncRequest makes the changes on this replica that req asks for. With req.LoadPlugins it loads missing
// semi-sync plugins. With a req.Epoch it turns semi-sync on or off, as the primary record says. It returns the primary
// record and this node's state afterwards. A change that fails shows only in that state. It returns an error only if
// the record cannot be confirmed with a quorum.
func (r *Reconciler) applySemiSyncRequest(
	ctx context.Context, req model.SemiSyncRequest,
) (*state.PrimaryRecord, model.PeerState, error) {
	record, self, err := r.readOwnState(ctx)
	if err == nil && req.LoadPlugins && r.loadMissingPlugins(ctx, &self.Observation, req.OldNames) {
		record, self, err = r.readOwnState(ctx)
	}

	outdated := record == nil || record.Epoch < req.Epoch
	if err != nil || req.Epoch == 0 || !outdated && !r.opts.Replication.SemiSyncIsDue(&self.Observation) {
		return record, self, err
	}

	if err := r.confirmRecord(ctx); err != nil {
		return nil, self, err
	}
	if r.opts.Replication.SemiSyncIsDue(&self.Observation) {
		_ = r.opts.Replication.SyncSemiSync(ctx, false) // it logs the errors
	}
	return r.readOwnState(ctx)
}

// readOwnState returns the primary record and this node's state. No step that acts on an older record can turn semi-sync on
// afterwards.
func (r *Reconciler) readOwnState(ctx context.Context) (record *state.PrimaryRecord, self model.PeerState, err error) {
	err = r.opts.Replication.BetweenPasses(ctx, func() { record, self = r.record(), r.opts.Self(ctx) })
	return record, self, err
}

// loadMissingPlugins loads the semi-sync plugins if the server lacks them, and reports whether it has done so. oldNames
// selects the master/slave plugins instead of the source/replica ones. It does not try during a rebuild or repair, or
// within pluginBackoff of a failure. The caller holds actionLock.
func (r *Reconciler) loadMissingPlugins(ctx context.Context, obs *state.Observation, oldNames bool) bool {
	if !obs.Reachable || obs.SemiSync.HasPlugins() || r.rebuildingOrRepairing() || time.Since(r.pluginsFailedAt) < pluginBackoff {
		return false
	}

	if r.pluginError = r.opts.Server.LoadSemiSyncPlugins(ctx, oldNames); r.pluginError != nil {
		if r.pluginsFailedAt.IsZero() {
			r.opts.Logger.Warn("cannot load the semi-sync plugins", "error", r.pluginError)
		}
		r.pluginsFailedAt = time.Now()
		return false
	}
	r.opts.Logger.Info("loaded the semi-sync plugins")
	return true
}

// modeObstacles returns an obstacle to managed semi-sync if the configuration key policy.semi_sync on this node differs
// from clusterMode. It returns nil if they agree, or if either is unset.
func (r *Reconciler) modeObstacles(clusterMode state.SemiSyncMode) []model.SemiSyncObstacle {
	own := r.opts.SemiSyncPolicy().Mode
	if clusterMode == "" || own == "" || own == clusterMode {
		return nil
	}

	return []model.SemiSyncObstacle{{
		Reason: fmt.Sprintf("policy.semi_sync is %s on %s, not %s", own, r.opts.Node, clusterMode),
		Fix:    "run `resilver config set policy.semi_sync=" + quote.Shell(string(clusterMode)) + "`, or correct the configuration file of " + r.opts.Node,
	}}
}

// pluginObstacles returns an obstacle to managed semi-sync if the semi-sync plugins could not be loaded here, or if
// this node and the primary differ in using the old (master/slave) or the new (source/replica) plugins. It returns nil
// unless req asks for obstacles. The caller holds actionLock.
func (r *Reconciler) pluginObstacles(req model.SemiSyncRequest, obs *state.Observation) []model.SemiSyncObstacle {
	node := r.opts.Node
	loaded := obs.SemiSync.HasPlugins()
	const loadNew = "load semisync_source.so and semisync_replica.so with `plugin_load_add` in the option file, and restart mysqld"

	var obstacle model.SemiSyncObstacle
	switch {
	case !req.ListObstacles || !obs.Reachable:
		return nil
	case loaded && obs.SemiSync.OldNames() != req.OldNames:
		obstacle.Reason = node + " and the primary use different families of semi-sync plugins"
		obstacle.Fix = "on each node with semisync_master.so and semisync_slave.so, remove those, " + loadNew
	case !loaded && r.pluginError != nil:
		obstacle.Reason = "the semi-sync plugins cannot be loaded on " + node
		obstacle.Fix = "fix this error: " + state.OneLine(r.pluginError.Error()) + "; or on " + node + ", " + loadNew
	case !loaded && req.LoadPlugins:
		obstacle.Reason = node + " is being rebuilt or repaired"
		obstacle.Fix = "wait until that has finished"
	default:
		return nil
	}
	return []model.SemiSyncObstacle{obstacle}
}

// describeReplicaSide builds this replica's semi-sync status for the primary: whether it is connected and acknowledges
// commits, and any reason why it should not. record may be nil.
func (r *Reconciler) describeReplicaSide(
	ctx context.Context, record *state.PrimaryRecord, self *model.PeerState,
) model.SemiSyncStatus {
	record = cmp.Or(record, &state.PrimaryRecord{})
	obs := &self.Observation
	status := model.SemiSyncStatus{Epoch: record.Epoch, Discarding: r.opts.Standing.leftSemiSync()}
	status.Healing = status.Discarding || r.opts.OutOfService()

	if !obs.Reachable {
		// A server that merely does not respond may still be replicating.
		status.Exited = obs.Failure == state.FailureDown && r.opts.ServiceManager.Exited(ctx)
		status.Off = status.Exited
		return status
	}

	if src := obs.Source(); src != nil && src.Receiver.WaitsForDiskSpace() {
		status.IneligibleReason = hasFullDisk
		status.OffWhenDisconnected = !obs.SemiSync.ReplicaEnabled
		return status
	}

	status.Run = obs.Run()
	status.Off = !obs.MayAcknowledge()
	status.Connected = replication.ConnectedTo(record.ServerUUID, obs)
	status.Acknowledging = status.Connected && obs.SemiSync.Replica
	status.MustRefetch = replication.MustKeepReceiving(obs) && (!obs.SemiSync.Replica || obs.Source().BothStopped())

	active := record.SemiSync != nil && record.SemiSync.MustAcknowledge(r.opts.Node)
	notApplying := r.whyNotApplying(ctx, self, active)
	if status.IneligibleReason = whyNotAcknowledger(self); status.IneligibleReason == "" {
		status.IneligibleReason = notApplying
		status.LastResort = notApplying != ""
	}
	return status
}

// awaitReceived waits up to [semisync.PositionWait] until this replica has received all GTIDs in position, and reports
// whether it has. It returns false if mysqld has restarted since the observation obs, or has no source.
func (r *Reconciler) awaitReceived(ctx context.Context, position string, obs state.Observation) bool {
	deadline := time.Now().Add(semisync.PositionWait)
	run := obs.Run()

	for pause := serverPollInterval; obs.Source() != nil && run.Same(obs.Run()); pause *= 2 {
		received, err := gtidset.Union(obs.Executed, obs.Source().Retrieved)
		if err != nil {
			return false
		}
		if reached, err := gtidset.Subset(position, received); err != nil || reached {
			return reached
		}

		if !time.Now().Before(deadline) || retry.Wait(ctx, min(pause, time.Until(deadline))) != nil {
			break
		}
		obs = r.opts.Server.Observe(ctx)
	}
	return false
}
