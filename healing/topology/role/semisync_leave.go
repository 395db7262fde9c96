package role

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file takes a replica out of managed semi-sync before it is healed or stopped.

const (
	// leaveTimeout is how long the primary may take to let a replica stop acknowledging.
	leaveTimeout = 10 * time.Second
	// removalWait is how long healing then waits for the replica's removal from the record. Going on without it is
	// safe, but a failover would have to wait for this replica. Only an unapplied relay log on MariaDB must not be given up.
	removalWait = 3 * time.Second
)

// LeaveSemiSync makes this replica stop acknowledging commits, if resilver manages semi-sync, and otherwise returns at
// once. A rebuild or repair must call it before stopping the I/O thread or discarding the relay log, and call rejoin
// when it has finished. It fails with [model.ErrLastAcknowledger] if commits would block without this replica.
func (r *Reconciler) LeaveSemiSync(ctx context.Context) (rejoin func(), err error) {
	rejoin = r.opts.Standing.stayOutOfSemiSync()
	if r.record().ManagedSemiSync() == nil {
		return rejoin, nil
	}
	if err := r.leaveSemiSync(ctx); err != nil {
		rejoin()
		return nil, fmt.Errorf("stop %s from acknowledging commits: %w", r.opts.Node, err)
	}
	return rejoin, nil
}

// leaveSemiSync turns semi-sync off on this replica, once the primary record shows that the primary no longer relies on
// it. It then waits up to removalWait until that record no longer lists the replica as acknowledging commits. It fails
// if the primary does not agree within leaveTimeout. It also fails if the relay log must be kept, because it may hold
// acknowledged commits that the other replicas lack.
func (r *Reconciler) leaveSemiSync(ctx context.Context) error {
	err := retry.Until(ctx, leaveTimeout, roundInterval, func() (bool, error) {
		err := r.confirmRecord(ctx)
		if err == nil {
			err = r.checkNotReliedOn(r.record())
		}
		if err == nil && r.opts.Server.Observe(ctx).Reachable {
			err = r.opts.Replication.SyncSemiSync(ctx, true)
		}
		r.promptPrimary(ctx)
		return err == nil, err
	})
	if err != nil {
		return err
	}
	if obs := r.opts.Server.Observe(ctx); obs.MayAcknowledge() {
		return nil // the I/O thread could not be restarted, so this replica stays in the record
	}

	err = retry.Until(ctx, removalWait, serverPollInterval, func() (bool, error) { return r.ownAcknowledgerEntry() == nil, nil })
	if err != nil {
		return err
	}
	if err := r.opts.Replication.CheckNotLeavingSemiSync(ctx); err != nil {
		return fmt.Errorf("%w; wait until another replica has caught up", err)
	}

	if r.opts.Replication.Stopped().Receiver {
		_ = r.opts.Replication.SyncSemiSync(ctx, true) // the I/O thread may start only after the rebuild or repair
	}
	return nil
}

// checkNotReliedOn returns nil if this replica may stop acknowledging semi-sync commits, because the primary record
// shows that neither commits nor a failover rely on it. Otherwise the error says why the primary has not let it go.
func (r *Reconciler) checkNotReliedOn(record *state.PrimaryRecord) error {
	managed := record.SemiSync
	if managed == nil {
		return nil
	}

	entry := managed.Find(r.opts.Node)
	primary := r.opts.View().Nodes[record.Node]
	switch {
	case entry == nil, entry.Leaving && !entry.Known():
		return nil
	case managed.Mode == state.SemiSyncStrict && primary.Alive && primary.Writable:
		return model.ErrLastAcknowledger
	}
	return fmt.Errorf("the primary %s must be writable and its sidecar running: see `resilver status`", record.Node)
}

// ownAcknowledgerEntry returns this node's entry in the primary record's list of replicas that may acknowledge
// semi-sync commits. It returns nil if the node is not listed.
func (r *Reconciler) ownAcknowledgerEntry() *state.Acknowledger {
	if managed := r.record().ManagedSemiSync(); managed != nil {
		return managed.Find(r.opts.Node)
	}
	return nil
}

// promptPrimary asks the primary to review its semi-sync replicas now, instead of at its next interval. It does nothing
// unless this node is recorded as one of them, and it ignores errors.
func (r *Reconciler) promptPrimary(ctx context.Context) {
	if r.ownAcknowledgerEntry() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
	defer cancel()

	_, _ = r.peer(r.record().Node).SemiSyncStatus(ctx, model.SemiSyncRequest{StartRound: true})
}
