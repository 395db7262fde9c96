package role

import (
	"cmp"
	"context"
	"errors"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// task is the next thing that a node has to do to match the record, apart from its replication.
type task int

const (
	taskNone            task = iota
	taskAbort                // old primary: abort an interrupted switchover, or a failover that it has survived
	taskPromote              // recorded primary: become writable and complete the role change
	taskRestoreWritable      // recorded primary: become writable after a restart or fencing
	taskUndoPromotion        // candidate: become read-only, because an operator has chosen another primary
	taskFence                // old primary: stop writes, because it is being failed over or was replaced
	taskDisableEvents        // old primary: disable its scheduled events after a failover
	taskFenceForRestore      // old primary: stop writes, and record that
)

// nextTask returns what must be done next to bring the observed server into the role that the primary record gives it,
// or taskNone. The first matching case wins.
func (r *Reconciler) nextTask(record *state.PrimaryRecord, obs *state.Observation) task {
	isPrimary := record != nil && record.Node == r.opts.Node
	otherIsPrimary := record != nil && !isPrimary
	failingOver := record.Stage() == state.StageLeaseExpiring
	restartedOrFenced := !obs.Writable() && !r.manuallyReadOnly(obs) && !r.saved.ManualReadOnly
	restorable := restartedOrFenced && (len(obs.Sources) == 0 || r.saved.HadSource)
	holder := r.opts.LeaseHolder

	switch {
	case record.Restoring() != nil:
		return r.nextRestoreTask(record, obs)
	case isPrimary && record.Stage() == state.StageDemoting:
		// A running switchover holds actionLock, so this one was interrupted.
		return taskAbort
	case isPrimary && failingOver && obs.Reachable && record.ServerUUID == obs.ServerUUID:
		return taskAbort
	case (failingOver || otherIsPrimary) && holder.ActiveLease() != nil && holder.MayBeWritable():
		return taskFence
	case !obs.Reachable, r.opts.OutOfService():
		return taskNone
	case failingOver, otherIsPrimary && r.opts.Consensus.State().Restore.Replaces(r.opts.Node):
		return taskNone
	case otherIsPrimary:
		return r.nextReplicaTask(record, obs)
	case isPrimary && record.Stage() == state.StagePromoting:
		return taskPromote
	case restorable && r.mayRestoreWritable(record, obs):
		return taskRestoreWritable
	}
	return taskNone
}

// mayRestoreWritable reports whether resilver is responsible for making this read-only primary writable. That is true
// if resilver has promoted the server. It is also true if the server has or had a primary lease, or if resilver manages
// semi-sync, because both make mysqld start read-only. Otherwise the configuration key policy.open_primary decides.
// record must be nil or name this node.
func (r *Reconciler) mayRestoreWritable(record *state.PrimaryRecord, obs *state.Observation) bool {
	if record == nil {
		return r.saved.WasWritable && r.opts.AutoSetWritable()
	}
	if record.ServerUUID != obs.ServerUUID {
		return false
	}
	leased := record.Lease != nil || r.saved.ReleasedLease != nil
	return record.PromotedByResilver() || leased || record.SemiSync != nil || r.opts.AutoSetWritable()
}

// nextReplicaTask returns what a reachable server has to do next while the primary record names another node, or
// taskNone.
func (r *Reconciler) nextReplicaTask(record *state.PrimaryRecord, obs *state.Observation) task {
	switch {
	case r.saved.Promoting && obs.Writable():
		return taskUndoPromotion
	case record.Stage() != state.StageDemoting && record.PromotedByResilver() && !obs.Writable() && r.saved.mustDisableEvents(record, obs):
		return taskDisableEvents
	}
	return taskNone
}

// mustDisableEvents reports whether this former primary may still run its scheduled events.
func (s PersistentState) mustDisableEvents(record *state.PrimaryRecord, obs *state.Observation) bool {
	return s.mayRunEvents() && canAlterEvents(obs) && s.eventsLease(record) != nil
}

// eventsLease returns the lease that lists the primary's scheduled events, or nil. Without a lease there is no failover.
func (s PersistentState) eventsLease(record *state.PrimaryRecord) *state.PrimaryLease {
	return cmp.Or(record.Lease, s.ReleasedLease)
}

// canAlterEvents is false for MySQL under super_read_only, which runs no event either.
func canAlterEvents(obs *state.Observation) bool {
	return obs.Flavor == "mariadb" || !obs.SuperReadOnly
}

// reportWaiting stores in r.waitingFor why pendingTask is not done yet, so that this node's status shows it. It clears
// r.waitingFor for taskNone, and for tasks that are not reported here. serverWritable is true if the server is already
// writable. err is the error of the last attempt at the task, and may be nil.
func (r *Reconciler) reportWaiting(pendingTask task, record *state.PrimaryRecord, serverWritable bool, err error) {
	var condition state.Condition
	otherPrimary, isSplitBrain := errors.AsType[splitBrainError](err)
	readOnly, keptReadOnly := errors.AsType[keepReadOnlyError](err)
	switch {
	case keptReadOnly:
		condition = readOnly.Condition
		err = nil
	case isSplitBrain:
		condition = state.Condition{ID: state.KeptReadOnly, Node: string(otherPrimary)}
		err = nil
	case pendingTask == taskRestoreWritable && r.opts.LeaseHolder.Fenced():
		condition.ID = state.Fenced
	case pendingTask == taskRestoreWritable:
		condition.ID = state.AwaitingQuorum
	case pendingTask == taskFenceForRestore:
		condition = record.RoleChange.Condition()
	case pendingTask == taskAbort, pendingTask == taskPromote:
		condition = record.RoleChange.Condition()
		if serverWritable && err != nil && !errors.Is(err, model.ErrNoQuorum) {
			condition.Object = r.opts.Node
		}
	default:
		r.waitingFor.Store(nil)
		return
	}
	if err != nil {
		condition.Quoted = state.WholeLine(err.Error())
	}

	r.waitingFor.Store(&condition)
}

// Reconcile takes the next step that brings this node's server into its recorded role, and has its replication follow,
// without waiting for the next probe. If that promotes the server, it returns how long after the call the server became writable, and otherwise 0.
// It implements [model.Peer].
func (r *Reconciler) Reconcile(ctx context.Context) (writableAfter time.Duration, err error) {
	start := time.Now()
	err = r.withActionLock(ctx, func(ctx context.Context) error {
		writableAt, err := r.reconcile(context.WithoutCancel(ctx), true)
		if !writableAt.IsZero() {
			writableAfter = max(1, writableAt.Sub(start))
		}
		return err
	})
	return writableAfter, err
}

// reconcile takes the next step that brings the local server into its recorded role. It confirms the primary record
// with a quorum, probes the server, and performs the task that nextTask returns. writableAt is set if the task has
// promoted the server. The parameter prompted is true if the sidecar that runs a switchover or failover has asked for
// this call. That sidecar has just checked all nodes, so a promotion skips its own check for split brain. The caller
// holds actionLock.
func (r *Reconciler) reconcile(ctx context.Context, prompted bool) (writableAt time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, reconcileTimeout)
	defer cancel()
	defer func() { r.lastActionAt = time.Now() }()

	quorumErr := r.confirmRecord(ctx)
	record := r.record()
	obs := r.opts.Server.Observe(ctx)
	pending := r.nextTask(record, &obs)
	if quorumErr == nil && (pending == taskPromote || pending == taskRestoreWritable) {
		record, quorumErr = r.armBeforeWritable(ctx, record, &obs)
	}

	switch {
	case pending == taskNone:
	case pending == taskFence: // needs no quorum
		r.opts.LeaseHolder.Fence(ctx, "another node is being promoted")
	case quorumErr != nil && record != nil: // without a record, resilver cannot have promoted another node
		err = quorumErr
	case pending == taskAbort:
		err = r.abortRoleChange(ctx, record, r.abortReason(record))
	case pending == taskPromote:
		writableAt, err = r.promote(ctx, record, &obs, prompted)
	case pending == taskRestoreWritable:
		err = r.restoreWritableIfSafe(ctx, record, &obs)
	case pending == taskUndoPromotion:
		err = r.undoPromotion(ctx)
	case pending == taskFenceForRestore:
		err = r.fenceForRestore(ctx, record, &obs)
	case pending == taskDisableEvents:
		err = r.disableOldEvents(ctx, record)
	}

	if err == nil {
		if pending == taskAbort || pending == taskDisableEvents {
			return r.reconcile(ctx, prompted) // another task follows these
		}
		pending = taskNone
	}
	r.reportWaiting(pending, record, obs.Writable() || !writableAt.IsZero(), err)

	if prompted && err == nil && quorumErr == nil && record != nil && obs.Reachable {
		if syncErr := r.opts.Replication.Sync(ctx); record.Node != r.opts.Node {
			err = syncErr
		}
	}
	return writableAt, err
}

// abortReason returns the message that tells the operator why this primary aborts the switchover or failover in the
// record.
func (r *Reconciler) abortReason(record *state.PrimaryRecord) string {
	if record.StepDown() != nil {
		return "no replica could be promoted after " + r.opts.Node + " had stepped down"
	}
	if record.LastFailover() != nil {
		return r.opts.Node + " is back"
	}
	return "it was interrupted: the sidecar of " + r.opts.Node + " restarted or lost quorum"
}
