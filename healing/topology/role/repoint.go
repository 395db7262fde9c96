package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/threads"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file repoints a replica from the old primary to the new one. That includes a replica whose applier is stopped,
// broken or blocked, because its receiver may be the only one that can acknowledge commits.

// needsRepoint reports whether the server must be repointed to the new primary after this role change. That applies to
// the old primary while it has no source, and to a replica that replicates from the old primary by GTID. A replica
// whose I/O thread an operator has stopped is repointed only once that thread is started again.
func needsRepoint(change *state.RoleChange, obs *state.Observation) bool {
	src := obs.Source()
	if src == nil {
		return len(obs.Sources) == 0 && obs.ServerUUID == change.FromServer
	}
	gaveUp := change.Failover != nil && src.Receiver.Errno != 0 // the receiver ran out of retries
	return src.UUID == change.FromServer && src.AutoPosition && (src.Receiver.Running != state.ThreadStopped || gaveUp)
}

// wouldRepoint reports whether this sidecar would repoint its server if the recorded primary were replaced.
func (r *Reconciler) wouldRepoint(obs *state.Observation) bool {
	record := r.record()
	if record == nil {
		return false
	}
	change := &state.RoleChange{FromServer: record.ServerUUID, Failover: record.LastFailover()}
	return r.opts.Threads.HeldForRoleChange() || needsRepoint(change, r.asIfResumed(obs))
}

// receivesFrom reports whether the observed replica's I/O thread is connected or connecting to the server with
// sourceUUID. A source whose UUID is unknown also matches, because MariaDB does not identify a source that it has not
// reached since it started.
func receivesFrom(sourceUUID string, obs *state.Observation) bool {
	src := obs.Source()
	return src != nil && (src.UUID == sourceUUID || src.UUID == "") && src.Receiver.Running != state.ThreadStopped
}

// followsFailedPrimary reports whether the observed replica's source is still the primary that the last failover replaced.
// Such a replica must not acknowledge commits: if that host was only suspended, it is writable for a moment when it
// resumes.
func followsFailedPrimary(record *state.PrimaryRecord, obs *state.Observation) bool {
	src := obs.Source()
	return src != nil && record.LastFailover() != nil && src.UUID == record.RoleChange.FromServer && src.UUID != record.ServerUUID
}

// mustTakeReceiver reports whether a failover still has to stop this replica's I/O thread and keep it stopped. That is
// true if the thread still receives from the old primary. It is also true if another part of resilver has stopped the
// thread, because that part would start it again. It is false if the failover already controls the thread, but cannot
// stop it safely.
func (r *Reconciler) mustTakeReceiver(record *state.PrimaryRecord, obs *state.Observation) bool {
	if r.opts.Threads.HeldForRoleChange() {
		return receivesFrom(record.ServerUUID, obs) && threads.CanStopReceiver(obs)
	}
	return receivesFrom(record.ServerUUID, r.asIfResumed(obs))
}

// asIfResumed returns obs unchanged, unless resilver itself has stopped the I/O thread. It then returns a copy that
// shows the thread as connecting. A role change thus treats that replica as replicating, and leaves alone only a
// replica that an operator has stopped.
func (r *Reconciler) asIfResumed(obs *state.Observation) *state.Observation {
	src := obs.Source()
	if src == nil || src.Receiver.Running != state.ThreadStopped || !r.opts.Threads.Stopped().Receiver {
		return obs
	}

	resumed := *obs
	resumed.Sources = []state.SourceStatus{*src}
	resumed.Sources[0].Receiver.Running = state.ThreadConnecting
	return &resumed
}

// CatchUpFrom repoints this replica to sourceNode, a more advanced replica, and waits until it has connected. This
// replica can then fetch the transactions that it lacks before its promotion. It returns [model.ErrStateChanged] unless
// the failover with this epoch is in progress. It implements [model.Peer].
func (r *Reconciler) CatchUpFrom(ctx context.Context, epoch uint64, sourceNode string) error {
	return r.withActionLock(ctx, func(ctx context.Context) error {
		if record := r.record(); record.Stage() != state.StageLeaseExpiring || record.Epoch != epoch {
			return model.ErrStateChanged
		}
		defer r.markBusy()()
		// If another node ends up as the primary, this one must be repointed again.
		r.opts.Threads.HoldForCatchUp()
		if err := r.opts.Repointer.Repoint(ctx, sourceNode, model.RepointOptions{KeepErrant: true}); err != nil {
			return err
		}
		return r.awaitConnected(ctx, sourceNode, r.opts.View().Nodes[sourceNode].ServerUUID)
	})
}

// repointOrGiveUp makes the server replicate from the recorded primary. If that fails for a lasting reason, such as
// errant transactions, it gives up: it restarts the replication threads, and returns nil. The watchdog loop then
// handles the server, and can archive those transactions. A returned error means that repointing is retried.
func (r *Reconciler) repointOrGiveUp(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	var options model.RepointOptions
	if obs.Source() != nil {
		options.LeaveApplierStopped = r.opts.Threads.ApplierStoppedByOperator(obs)
		options.KeepErrant = record.RoleChange != nil && record.RoleChange.From != r.opts.Node
		if record.LastFailover().LeftOnlyUnacknowledged() && record.RoleChange.AbortReason == "" {
			options.UnacknowledgedFrom = record.RoleChange.FromServer
		}
	}

	// The failover may have missed this replica, and repointing has to wait while the new primary is unreachable.
	if followsFailedPrimary(record, obs) && obs.Source().Receiver.Running != state.ThreadStopped && threads.CanStopReceiver(obs) {
		if err := r.opts.Threads.StopForFailover(ctx); err != nil {
			r.opts.Logger.Debug("cannot stop the I/O thread before repointing", "error", err)
		}
	}

	err := errors.New("it is writable")
	if !obs.Writable() {
		err = r.repoint(ctx, record, obs.StartedAt, options)
	}
	if err == nil {
		return nil
	}

	mayRelease := r.opts.Threads.HeldForRoleChange() || record.LastFailover() != nil
	if !mayRelease || record.ChangeInProgress() || errors.Is(err, model.ErrCausePersists) {
		return err
	}

	current := r.opts.Server.Observe(ctx)
	if !current.Reachable || errors.Is(err, context.DeadlineExceeded) {
		return err
	}

	if err := r.disableSemiSyncUntilRepointed(ctx, record, &current); err != nil {
		return err
	}
	if err := r.opts.Threads.AbandonRoleChange(ctx); err != nil {
		return err
	}

	r.opts.Logger.Warn("cannot repoint to the new primary yet", "primary", record.Node, "error", err)
	saved := r.saved
	saved.RepointedEpoch = cmp.Or(record.RoleChange, &state.RoleChange{}).StartEpoch
	r.save(saved)
	return nil
}

// disableSemiSyncUntilRepointed turns semi-sync off on a replica that is about to reconnect to another server than the
// primary. That may be a failed primary even if the last role change was no failover, because the replica can have missed
// several. taskManagedSemiSync or taskRestoreSemiSync turns semi-sync on again once the replica has another source.
func (r *Reconciler) disableSemiSyncUntilRepointed(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	src := obs.Source()
	usesSemiSync := record.SemiSync != nil || obs.SemiSync.ReplicaEnabled
	if src == nil || !usesSemiSync || isRecordedPrimary(src, record, r.opts.View()) {
		return nil
	}

	saved := r.saved
	saved.SemiSyncOffForSource = src.Address()
	r.save(saved)
	r.opts.Logger.Info("turning semi-sync off until this replica is repointed")
	return r.opts.Server.DisableSemiSyncReplica(ctx)
}

// isRecordedPrimary reports whether a replica's source is the primary in the record. MariaDB does not identify a source
// that it has not reached since it started, so the address decides then.
func isRecordedPrimary(src *state.SourceStatus, record *state.PrimaryRecord, view state.View) bool {
	if src.UUID == "" {
		return src.Address() == view.Nodes[record.Node].SQLAddress
	}
	return src.UUID == record.ServerUUID
}

// semiSyncStaysOff reports whether the replica still has the source for which disableSemiSyncUntilRepointed was called,
// and that source has not become the primary again.
func (r *Reconciler) semiSyncStaysOff(record *state.PrimaryRecord, obs *state.Observation) bool {
	src := obs.Source()
	failed := r.saved.SemiSyncOffForSource
	return failed != "" && src != nil && src.Address() == failed && src.UUID != record.ServerUUID
}

// repoint makes the server replicate from the recorded primary, with semi-sync if the role change requires it.
func (r *Reconciler) repoint(
	ctx context.Context, record *state.PrimaryRecord, serverStart time.Time, options model.RepointOptions,
) error {
	change := cmp.Or(record.RoleChange, &state.RoleChange{}) // nil if an operator has since declared the primary
	if err := r.setSemiSyncForRepoint(ctx, record.SemiSync, change); err != nil {
		// Giving up here could leave the I/O thread stopped, as if by an operator, because of one lost connection.
		return fmt.Errorf("%w: configure semi-sync: %w", model.ErrCausePersists, err)
	}
	r.opts.Failpoint("switch-follows")

	// A row repair keeps control of the replication threads, but ends as soon as it notices the new primary.
	err := threads.RetryWhileHeld(ctx, func() error { return r.opts.Repointer.Repoint(ctx, record.Node, options) })
	if err != nil {
		return fmt.Errorf("repoint to %s: %w", record.Node, err)
	}
	r.opts.Threads.Forget(threads.RoleChange)
	r.save(PersistentState{
		RepointedEpoch:        change.StartEpoch,
		MayRunEvents:          r.saved.mayRunEvents(),
		SemiSyncConfiguredFor: state.StampOf(serverStart),
	})
	return r.awaitConnected(ctx, record.Node, record.ServerUUID)
}

// setSemiSyncForRepoint turns semi-sync on or off on this replica, before it connects to the new primary. managed is
// nil unless resilver manages semi-sync.
func (r *Reconciler) setSemiSyncForRepoint(ctx context.Context, managed *state.ManagedSemiSync, change *state.RoleChange) error {
	if managed != nil {
		// A failure to turn semi-sync on is ignored, because replicating matters more. A failure to turn it off is an
		// error: only the replicas that the primary record lists may acknowledge commits.
		active := managed.MustAcknowledge(r.opts.Node)
		if err := r.opts.Server.SetSemiSyncReplica(ctx, active); err != nil && !active {
			return err
		}
		r.renegotiateAfter = time.Now().Add(quickQueryTimeout)
	} else if slices.Contains(change.SemiSyncReplicas, r.opts.Node) || r.saved.SemiSyncOffForSource != "" {
		if _, err := r.opts.Server.EnableSemiSyncReplica(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitConnected waits up to replicaConnectTimeout until this replica's I/O thread is connected to the server with
// sourceUUID. node is that server's name, for the error message. Without this wait, the watchdog loop would report a
// thread that is still connecting as a fault.
func (r *Reconciler) awaitConnected(ctx context.Context, node, sourceUUID string) error {
	return retry.Until(ctx, replicaConnectTimeout, serverPollInterval, func() (bool, error) {
		obs := r.opts.Server.Observe(ctx)
		if connectedTo(sourceUUID, &obs) {
			return true, nil
		}
		return !obs.Reachable, fmt.Errorf("it does not replicate from %s yet: `resilver status` says why", node)
	})
}

// restoreSemiSyncReplica turns semi-sync on again after disableSemiSyncUntilRepointed, or after a restart with an option
// file that leaves it off. If the setting has changed, it restarts the I/O thread, because only a new connection uses
// it.
func (r *Reconciler) restoreSemiSyncReplica(ctx context.Context, obs *state.Observation) error {
	changed, err := r.opts.Server.EnableSemiSyncReplica(ctx)
	r.reconnectDue = r.reconnectDue || changed
	if err == nil && r.reconnectDue {
		defer r.markBusy()()
		err = r.opts.Threads.RestartReceiver(ctx, threads.Reconnect, nil)
	}
	if err == nil {
		r.reconnectDue = false
		saved := r.saved
		saved.SemiSyncConfiguredFor = state.StampOf(obs.StartedAt)
		saved.SemiSyncOffForSource = ""
		r.save(saved)
	}
	return err
}
