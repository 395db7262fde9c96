package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/threads"
	"resilver/healing/topology/semisync"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file is a replica's part of managed semi-sync. Package semisync describes the protocol.

const (
	// renegotiateBackoff is the pause between reconnects that fail to start semi-sync.
	renegotiateBackoff = 10 * time.Second
	// pluginBackoff is the pause after a failure to load the plugins.
	pluginBackoff = 10 * time.Second
)

// replicaSideChange is what a replica must do to match the record.
type replicaSideChange struct {
	on        bool // the replica side should be on
	set       bool // a variable has the wrong value
	reconnect bool // the I/O thread must be restarted
}

// needed reports whether the replica must change a semi-sync variable or restart its I/O thread.
func (c replicaSideChange) needed() bool { return c.set || c.reconnect }

// planReplicaSide compares this replica's semi-sync state with the primary record, which says whether the replica must
// acknowledge commits. It returns the change that makes them agree. It returns no change on the primary, during a
// failover, while mysqld is unreachable, or if resilver does not manage semi-sync. The caller holds actionLock.
func (r *Reconciler) planReplicaSide(record *state.PrimaryRecord, obs *state.Observation) replicaSideChange {
	managed := record.ManagedSemiSync()
	if managed == nil || record.Node == r.opts.Node || record.Stage() == state.StageLeaseExpiring || !obs.Reachable {
		return replicaSideChange{}
	}

	server := obs.SemiSync
	staysOff := r.semiSyncStaysOff(record, obs)
	change := replicaSideChange{on: managed.MustAcknowledge(r.opts.Node) && server.HasPlugins() && !staysOff}
	change.set = server.ReplicaEnabled != change.on || server.On && !obs.Writable()

	src := obs.Source()
	switch {
	case src == nil, src.Receiver.Running == state.ThreadStopped, src.Receiver.WaitsForDiskSpace():
	case threads.MustKeepReceiving(obs) && (change.on && managed.ReliesOnRelayLog(r.opts.Node) || time.Now().Before(r.refetchAfter)):
	case !change.on:
		change.reconnect = server.Replica
	case !server.Replica && connectedTo(record.ServerUUID, obs):
		change.reconnect = change.set || time.Now().After(r.renegotiateAfter)
	}
	return change
}

// connectedTo reports whether the observed replica's I/O thread is connected to the server with sourceUUID.
func connectedTo(sourceUUID string, obs *state.Observation) bool {
	src := obs.Source()
	return src != nil && src.Receiver.Running == state.ThreadRunning && src.UUID == sourceUUID
}

// rebuildingOrRepairing reports whether a rebuild or repair controls the server's replication.
func (r *Reconciler) rebuildingOrRepairing() bool {
	return r.healers.Load() > 0 || r.opts.OutOfService()
}

// configureReplicaSide turns semi-sync on or off on this replica as the record says, and restarts the I/O thread if the
// change needs that. If the restart would discard a relay log that must be kept, it is put off without an error. The
// caller holds actionLock, and must have confirmed the record with a quorum.
func (r *Reconciler) configureReplicaSide(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	change := r.planReplicaSide(record, obs)
	switch {
	case !change.needed():
		return nil
	case !change.reconnect:
		return r.opts.Server.SetSemiSyncReplica(ctx, change.on)
	}

	defer r.markBusy()()
	defer func() { r.lastActionAt = time.Now() }()

	if change.on {
		r.renegotiateAfter = time.Now().Add(renegotiateBackoff)
	}
	err := r.opts.Threads.RestartReceiver(ctx, threads.SemiSync, func(ctx context.Context) error {
		r.opts.Failpoint("semi-sync-reconnect")
		return r.opts.Server.SetSemiSyncReplica(ctx, change.on)
	})
	if errors.Is(err, threads.ErrRelayLog) {
		r.refetchAfter = time.Now().Add(renegotiateBackoff)
		r.opts.Logger.Debug("cannot reconnect to change semi-sync", "error", err)
		return nil
	}
	if _, leftStopped := r.opts.Threads.Record(threads.SemiSync); leftStopped || err != nil {
		return err
	}

	// The receiver reports that it is running a moment before it has negotiated semi-sync.
	ctx = context.WithoutCancel(ctx)
	_ = retry.Until(ctx, quickQueryTimeout, serverPollInterval, func() (bool, error) {
		current := r.opts.Server.Observe(ctx)
		return !current.Reachable || connectedTo(record.ServerUUID, &current) && current.SemiSync.Replica == change.on, nil
	})
	return nil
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

	// The lock ensures that no step which acts on an older record can enable semi-sync after this answer.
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

	if req.Epoch != 0 && !req.KnowsLastResort && status.LastResort && !status.MustRefetch {
		status.IneligibleReason = "" // a primary of an earlier release ignores LastResort, and would never use this replica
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
	self := r.opts.Self(ctx)
	if req.LoadPlugins && r.loadMissingPlugins(ctx, &self.Observation, req.OldNames) {
		self = r.opts.Self(ctx)
	}

	record := r.record()
	outdated := record == nil || record.Epoch < req.Epoch
	if req.Epoch == 0 || !outdated && !r.replicaSideDue(record, &self.Observation) {
		return record, self, nil
	}

	if err := r.confirmRecord(ctx); err != nil {
		return nil, self, err
	}
	record = r.record()
	if obs := r.opts.Server.Observe(ctx); r.replicaSideDue(record, &obs) {
		if err := r.configureReplicaSide(ctx, record, &obs); err != nil {
			r.opts.Logger.Debug("cannot configure semi-sync on this replica", "error", err)
		}
	}
	return record, r.opts.Self(ctx), nil
}

// replicaSideDue reports whether semi-sync should now be turned on or off on this replica, to match the primary record.
// It returns false while a rebuild or repair forbids the change.
func (r *Reconciler) replicaSideDue(record *state.PrimaryRecord, obs *state.Observation) bool {
	change := r.planReplicaSide(record, obs)

	// A rebuild takes a node out of service well before it stops mysqld. The node is then of no use to a failover, so
	// it may turn semi-sync off, but not on.
	mayChange := r.healers.Load() == 0 && !(change.on && r.opts.OutOfService())
	return change.needed() && mayChange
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
	status := model.SemiSyncStatus{Epoch: record.Epoch, Discarding: r.healers.Load() > 0}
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

	status.ServerStart = state.StampOf(obs.StartedAt)
	status.Off = !obs.MayAcknowledge()
	status.Connected = connectedTo(record.ServerUUID, obs)
	status.Acknowledging = status.Connected && obs.SemiSync.Replica
	status.MustRefetch = threads.MustKeepReceiving(obs) && (!obs.SemiSync.Replica || obs.Source().BothStopped())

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
	started := obs.StartedAt

	for pause := serverPollInterval; obs.Source() != nil && state.SameStart(started, obs.StartedAt); pause *= 2 {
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
