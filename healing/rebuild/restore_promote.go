package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

const (
	// fenceTimeout limits the fence step. The cluster may accept no writes meanwhile.
	fenceTimeout = 5 * time.Minute
	// usualFenceTime is how long the step waits before it tells the operator what for.
	usualFenceTime = 5 * time.Second
)

// errNotPromoted means that a restore has not made this node the primary, and never will.
var errNotPromoted = errors.New("the restored server was not promoted")

// fenceCluster prepares this node for the swap, records the restore in Raft, and waits until the primary has fenced
// itself. From then on no failover starts. If this rebuild ends without a promotion, the release of its lease makes
// the primary writable again.
func (r *Rebuild) fenceCluster(ctx context.Context) error {
	defer r.setWaiting("", "")
	for {
		// Writes are not stopped for a swap that would fail or wait.
		mustWait, err := r.runUnlessRestoreMustWait(ctx, r.prepareToGoOffline)
		if err != nil && !mustWait {
			return err
		}
		if err == nil {
			err = r.opts.Leases.BeginRestore(ctx, r.journal.Token, r.restoreRecord())
		}
		if _, refused := errors.AsType[*model.Refusal](err); refused {
			return outcomef(errCancelled, "%w", err)
		}
		if err == nil {
			break
		}

		r.releaseThreads() // a failover may need what only this node's relay log has
		r.setWaiting(err.Error(), "")
		if cause := r.sleep(ctx, clusterPollInterval); cause != nil {
			return errors.Join(cause, err)
		}
	}
	r.opts.Failpoint("fence.recorded")
	return r.awaitFenced(ctx)
}

// runUnlessRestoreMustWait runs prepare, and cancels it as soon as the restore must wait. In that case mustWait is true,
// and err says why. A failover cannot pre-empt a rebuild's hold on the replication threads, so a restore must not keep
// that hold while it waits for the SQL thread.
func (r *Rebuild) runUnlessRestoreMustWait(ctx context.Context, prepare func(context.Context) error) (mustWait bool, err error) {
	if err := r.whyRestoreMustWait(); err != nil {
		return true, err
	}

	watchedCtx, stopWatching := cancelOnError(ctx, r.whyRestoreMustWait)
	defer stopWatching()

	err = prepare(watchedCtx)
	if cause := context.Cause(watchedCtx); cause != nil && ctx.Err() == nil {
		return true, cause
	}
	return false, err
}

// whyRestoreMustWait returns an error if the restore cannot be recorded in Raft now.
func (r *Rebuild) whyRestoreMustWait() error {
	cluster := r.opts.Leases.State()
	switch {
	case !cluster.Quorum:
		return model.ErrNoQuorum
	case cluster.Primary.ChangeInProgress() && cluster.Primary.Restoring() == nil:
		return errors.New("a switchover or failover is in progress")
	}
	return nil
}

// awaitFenced waits until the primary has recorded that it is fenced, and journals what it has handed over.
func (r *Rebuild) awaitFenced(ctx context.Context) error {
	for started := time.Now(); ; {
		record := r.opts.Leases.State().Primary
		if step := record.Restoring(); step != nil && step.ID == r.ID() && step.Fenced {
			return r.updateJournal(func(j *journal.Journal) { recordFenced(j, record) })
		}

		if record.RestoreAborted(r.ID()) {
			return outcomef(errCancelled, "%s", record.RoleChange.AbortReason)
		}

		if time.Since(started) > usualFenceTime {
			r.setWaiting("the primary "+record.Node+" is not fenced yet", "see the resilver log on "+record.Node+"; to give up, run `resilver cancel`")
		}
		if cause := r.sleep(ctx, serverPollInterval); cause != nil {
			return fmt.Errorf("%w: the primary %s was not fenced: see the resilver log on that node", cause, record.Node)
		}
	}
}

// recordFenced notes in the journal which primary a restore replaces, and whose data is kept. That is the primary's,
// which is the most complete, unless its mysqld is down.
func recordFenced(j *journal.Journal, primary *state.PrimaryRecord) {
	j.Primary = primary.Node
	j.Restore.Keeper = primary.Node
	if primary.RoleChange.Position == "" {
		j.Restore.Keeper = j.Record.Node
	}
	if j.Restore.Backup.ClusterID == "" { // the manifest is an earlier release's, which lists no events either
		j.Restore.Events = primary.RoleChange.Events
	}
}

// restoreRecord returns the Raft record of this restore, as far as this node provides it.
func (r *Rebuild) restoreRecord() state.Restore {
	restore := r.journal.Restore
	return state.Restore{
		ID:      r.ID(),
		Backup:  restore.Backup.ID,
		By:      r.journal.Record.By,
		Marker:  restore.Marker,
		Keepers: []string{restore.Keeper},
		Pending: slices.DeleteFunc(r.opts.Leases.State().DataNodes(), func(node string) bool { return node == r.opts.Node }),
	}
}

// promoteRestored is the verify step of a restore. It checks the server, and records it as the primary. Package role then
// makes it writable. An error that wraps errNotPromoted lets the caller put the old data back. Once the promotion may have
// been proposed, only Raft can say that, so the step then ends only with Raft's answer or with the sidecar.
func (r *Rebuild) promoteRestored(ctx context.Context) error {
	if !r.journal.Restore.Proposed {
		err := r.retryWhileUnavailable(ctx, r.opts.VerifyStall, func() error { return r.prepareToServe(ctx) })
		if err == nil {
			err = r.updateJournal(func(j *journal.Journal) { j.Restore.Proposed = true })
		}
		if errors.Is(err, ErrStopping) || err != nil && r.processCtx.Err() != nil {
			return fmt.Errorf("%w: %w", ErrStopping, err)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errNotPromoted, err)
		}
	}
	r.opts.Failpoint("verify.proposing")

	server := model.RestoredServer{ServerUUID: r.journal.RebuiltUUID(), Executed: r.journal.Executed, Events: r.journal.Restore.Events}
	defer r.setWaiting("", "")
	for {
		err := model.ErrNoQuorum // the members are not known without Raft
		if restore := r.restoreRecord(); len(restore.Pending) > 0 {
			err = r.opts.Leases.CompleteRestore(r.processCtx, r.journal.Token, restore, server)
		}
		if _, refused := errors.AsType[*model.Refusal](err); refused {
			return fmt.Errorf("%w: %w", errNotPromoted, err)
		}
		if err == nil {
			r.opts.Failpoint("verify.promoted")
			return nil
		}

		r.setWaiting(err.Error(), "start the unreachable sidecars")
		if r.sleep(r.processCtx, clusterPollInterval) != nil && r.processCtx.Err() != nil {
			return fmt.Errorf("%w: %w", ErrStopping, err)
		}
	}
}

// prepareToServe checks that the server runs read-only on exactly the restored data, and admits clients.
func (r *Rebuild) prepareToServe(ctx context.Context) error {
	obs := r.observeUntilReachable(ctx, r.opts.VerifyStall)
	if err := r.checkRebuiltServer(obs); err != nil {
		return err
	}
	unchanged, err := gtidset.Equal(obs.Executed, r.journal.Executed)
	if err != nil || !unchanged || len(obs.Sources) > 0 {
		return errors.Join(err, fmt.Errorf("it has %d replication sources and the GTIDs %s, expected none and %s", len(obs.Sources), obs.Executed, r.journal.Executed))
	}

	// The rebuild's own hold on the read-only start ends before package role has made the server writable.
	if err := r.opts.HoldReadOnlyStart(mysqld.ForRole); err != nil {
		return err
	}
	if err := r.restoreRuntimeSettings(ctx); err != nil {
		return err
	}
	persisted, _, err := r.originalAccess()
	if err != nil {
		return err
	}
	if err := r.opts.Server.BringOnline(ctx, persisted, false); err != nil {
		return err
	}
	return statedir.Remove(mysqld.OfflineMarkerPath(r.opts.StateDir))
}
