package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// stop takes the live server offline, checks it once more, and only then stops it. If anything differs from what
// preflight saw, or a statement hangs, the step fails and the server returns to service without a restart.
func (r *Rebuild) stop(ctx context.Context) error {
	if err := r.enterCritical(ctx); err != nil {
		return err
	}

	if r.facts.Down != nil {
		return r.stopDead(ctx)
	}
	if err := r.saveRuntimeSettings(ctx); err != nil {
		return err
	}
	if err := r.takeOfflineAndRecheck(ctx); err != nil {
		return err
	}

	if err := r.recordFinalState(); err != nil {
		return err
	}

	// Every check has passed, so the server may be stopped.
	r.opts.Failpoint("stop.ending")
	return r.stopOldServer(ctx)
}

// recordFinalState journals the live server's state once it accepts no more writes, for the old datadir's metadata.
func (r *Rebuild) recordFinalState() error {
	r.finalState.UniqueDataChecked = true
	r.finalState.UniqueData = r.uniqueData()
	r.finalState.KeepForever = r.keptForRestore()
	return r.updateJournal(func(j *journal.Journal) { j.FinalState = &r.finalState })
}

// enterCritical takes the rebuild past its point of no return, after which an operator can no longer cancel it. It
// prepares the server to go offline, and then moves the cluster's rebuild lease to its critical phase, in which no
// other node can be rebuilt.
func (r *Rebuild) enterCritical(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopCancelWatch := context.AfterFunc(r.ctx, func() { cancel(context.Cause(r.ctx)) })
	defer stopCancelWatch()
	ctx, stopLeaseWatch := r.cancelOnLeaseLoss(ctx)
	defer stopLeaseWatch()
	ctx, stopPrimaryWatch := r.cancelOnFatalRoleChange(ctx)
	defer stopPrimaryWatch()

	// After a cancellation, report its cause instead of the error of the interrupted call.
	rootCause := func(err error) error { return cmp.Or(context.Cause(r.ctx), context.Cause(ctx), err) }

	if err := r.prepareToGoOffline(ctx); err != nil {
		return rootCause(err)
	}

	attemptCtx, cancelAttempt := context.WithTimeout(ctx, attemptTimeout)
	defer cancelAttempt()
	if err := r.lease.EnterCritical(attemptCtx); err != nil {
		return rootCause(err)
	}
	if err := r.commit(); err != nil {
		return rootCause(err)
	}
	return nil
}

// prepareToGoOffline does all that can fail or take long while the server is still online. It runs the checks, takes the
// node out of semi-sync replication except in a restore, takes control of the replication threads, and ends the SQL
// thread's transaction. It can be repeated.
//
// A restore first calls it while the primary is writable and this node may acknowledge commits. A failover may then need
// this node's threads; see [Rebuild.runUnlessRestoreMustWait].
func (r *Rebuild) prepareToGoOffline(ctx context.Context) error {
	if err := r.checkBeforeOffline(ctx, policy.BeforeOffline); err != nil {
		return err
	}
	if err := r.leaveSemiSync(ctx); err != nil {
		return err
	}
	if err := r.holdThreads(ctx); err != nil {
		return err
	}
	return r.quiesceApplier(ctx)
}

// checkBeforeOffline evaluates the safety checks of stage, updates the journal's list of tablespaces, records the
// copies of schemas and reserves disk space for the journal. It also identifies the mysqld process again, because mysqld
// may have restarted or died during cloning.
func (r *Rebuild) checkBeforeOffline(ctx context.Context, stage policy.GuardStage) error {
	if err := r.requireGuards(ctx, stage, allFacts); err != nil {
		return err
	}

	alive := r.facts.Down == nil
	if alive && r.isOrdinaryRebuild() {
		// Doing this now avoids reading binary logs while the server is offline.
		if err := r.skipKnownDataless(r.facts); err != nil {
			return err
		}
	}
	if err := r.refreshTablespaces(ctx); err != nil {
		return err
	}
	if err := r.recordSchemaCopies(ctx); err != nil {
		return err
	}
	if err := r.growJournalReserve(); err != nil {
		return err
	}

	if r.process != nil {
		err := r.process.Close()
		r.process = nil
		if err != nil {
			return err
		}
	}

	var err error
	if alive {
		r.process, err = r.opts.Identify(ctx, r.facts.Self, r.journal.PIDFile, r.journal.Paths)
	}
	return err
}

// growJournalReserve reserves enough disk space for the journal to list every file rename of the datadir swap. It runs
// while the server is still online.
func (r *Rebuild) growJournalReserve() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.journal.GrowReserve(r.opts.StateDir)
}

// takeOfflineAndRecheck takes the live server offline, then checks everything that could change until that moment.
func (r *Rebuild) takeOfflineAndRecheck(ctx context.Context) error {
	// This is the last chance to see attached replicas, because offline_mode disconnects them.
	if err := r.requireGuards(ctx, policy.BeforeOffline, quickFacts); err != nil {
		return err
	}

	r.opts.Failpoint(string(r.journal.Step) + ".closing")
	if err := r.takeOffline(ctx); err != nil {
		return err
	}
	r.opts.Failpoint(string(r.journal.Step) + ".closed")

	// List the tablespace files outside the datadir again. If --wipe-first left one behind, it would collide with the
	// clone's file.
	hasTablespaces := func(dir swap.ManagedDir) bool { return dir.HasTablespaces }
	if r.journal.Wiping() || slices.ContainsFunc(r.journal.ManagedDirs, hasTablespaces) {
		if err := r.refreshTablespaces(ctx); err != nil {
			return err
		}
	}

	if err := r.requireNothingLost(ctx); err != nil {
		return err
	}
	return r.writeBlock.Check(ctx)
}

// takeOffline blocks writes and clients on the live server. Before that it writes the marker file that prevents mysqld
// from restarting, and then journals the access settings that a revert must restore. It fails if the server has become
// writable, because it may have been promoted.
func (r *Rebuild) takeOffline(ctx context.Context) error {
	if err := datadir.MarkNoStart(r.journal.Live.Path, "rebuild "+r.journal.Record.ID); err != nil {
		return err
	}

	run := r.opts.Server.Observe(ctx).RunID
	access, err := r.opts.Server.AccessState(ctx)
	if err != nil {
		return err
	}
	// An empty server that is getting its first data (--provision) may be writable. Its contents are checked once it
	// is offline.
	if !access.ReadOnly && !r.journal.Provision {
		return fmt.Errorf("%w: the node has just become writable and may have been promoted", errClusterChanged)
	}

	err = r.updateJournal(func(j *journal.Journal) {
		j.PreviousAccess = &access
		j.OfflineSince = state.StampOf(time.Now())
		j.OfflineRun = run
		j.OfflineCount++
	})
	if err != nil {
		return err
	}

	// Force mysqld to start read-only: on the clone, or on the old datadir if the swap is reverted.
	if err := r.opts.HoldReadOnlyStart(mysqld.ForRebuild); err != nil {
		return err
	}
	if err := r.threads.StopReceiverForSwap(ctx); err != nil { // the journal says whether it ran
		return err
	}
	r.writeBlock, err = r.opts.Server.TakeOffline(ctx, access)
	return err
}

// stopOldServer kills or shuts down exactly the mysqld process in r.process, and locks both datadirs until the start
// step. A clean shutdown cannot be undone, so if it does not finish, the process is killed.
func (r *Rebuild) stopOldServer(ctx context.Context) error {
	if err := r.hideScannedCopies(); err != nil {
		return err
	}

	mode := service.Kill
	if r.opts.Shutdown && !r.journal.Wiping() {
		mode = service.Shutdown
	}

	err := r.opts.Service.Stop(ctx, r.process, mode)
	if err != nil && !errors.Is(err, service.ErrOtherProcess) {
		r.log.Warn("mysqld has not stopped; killing it", "error", err)
		killCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		err = r.opts.Service.Stop(killCtx, r.process, service.Kill)
	}
	if err != nil {
		return err
	}

	r.writeBlock.Release()
	r.writeBlock = nil
	return r.lockDatadirs()
}

// lockDatadirs keeps any mysqld from opening the old or the new datadir, by locking the ibdata1 of each. It stores the
// locks in r.locks.
func (r *Rebuild) lockDatadirs() (err error) {
	r.locks, err = r.journal.Swap().Lock()
	return err
}

// stopDead replaces the stop step if mysqld is already down. It prevents mysqld from starting, waits for any mysqld
// process to exit, and locks the old and the new datadir. It then repeats the safety checks (requireNothingLost), which
// read the server's GTIDs from its log files. If the server responds again or anything has changed, stopDead fails, and
// the caller reverts the step.
func (r *Rebuild) stopDead(ctx context.Context) error {
	if err := r.updateJournal(func(j *journal.Journal) {
		j.Dead = true
		j.OfflineCount++
	}); err != nil {
		return err
	}
	if err := r.opts.Service.InhibitStart(ctx); err != nil {
		return err
	}
	if err := r.opts.HoldReadOnlyStart(mysqld.ForRebuild); err != nil {
		return err
	}
	if err := datadir.MarkNoStart(r.journal.Live.Path, "rebuild "+r.journal.Record.ID); err != nil {
		return err
	}

	r.opts.Failpoint("stop.held")
	last, err := r.opts.LastSeen()
	if err == nil {
		err = r.opts.AwaitExit(ctx, &last, mysqld.ExitTimeout)
	}
	if err != nil {
		return err
	}

	// Read the state again for its access settings: mysqld may have responded until its start was inhibited.
	if last, err = r.opts.LastSeen(); err != nil {
		return err
	}
	if err := r.lockDatadirs(); err != nil {
		return err
	}

	r.opts.Failpoint("stop.closed")
	if err := r.requireNothingLost(ctx); err != nil {
		return err
	}

	if r.keptForRestore() {
		if err := r.recordFinalState(); err != nil {
			return err
		}
	}

	// OfflineSince stays unset, because it is not known when the server went down.
	access := mysql.AccessState{ReadOnly: true, OfflineMode: last.Observation.OfflineMode}
	if err := r.updateJournal(func(j *journal.Journal) { j.PreviousAccess = &access }); err != nil {
		return err
	}

	r.opts.Failpoint("stop.ending")
	return r.hideScannedCopies()
}
