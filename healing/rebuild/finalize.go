package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// attemptTimeout limits one lease request, and one attempt at a task of the settle step.
const attemptTimeout = 20 * time.Second

// finish records the outcome of a job that ended with err, cleans up and releases the lease. It returns false if the
// next sidecar process has to complete the rebuild. If the sidecar's exit interrupted a rebuild that is past its point
// of no return, finish leaves the journal as it is and returns false at once.
func (r *Rebuild) finish(err error) (ended bool) {
	if errors.Is(err, ErrStopping) && r.committed {
		r.log.Warn("rebuild interrupted; the sidecar will resume it from the journal at its next start",
			"step", r.journal.Step, "error", err)
		return false
	}
	r.recordOutcome(err)
	return r.settle()
}

// settle is the last step of every rebuild. It cleans up, releases the cluster's rebuild lease and publishes the
// history entry. Only then does it remove the journal. It returns false if the sidecar exits first. The next sidecar
// process then finds the outcome in the journal.
func (r *Rebuild) settle() (done bool) {
	started := time.Now()
	err := r.updateJournal(func(j *journal.Journal) {
		if !j.At(state.StepSettle) {
			j.EndedIn = j.Step
		}
		j.Step = state.StepSettle
		j.Done = false
	})
	if err != nil {
		r.log.Error("cannot write the journal", "error", err)
	}
	r.markSeriesVerified()
	r.opts.Failpoint("settle.begin")

	// Files that cannot be removed, as on a failed disk, must not block the lease. Cleanup therefore gets one
	// attempt before the release, and as many as it needs afterwards.
	beforeRelease := r.tryCleanUp
	if !r.kind().ChangesServer() {
		beforeRelease = r.tryReleaseResources // another node's rebuild must not wait while a whole clone is deleted
	}
	if !r.runUntilDone(beforeRelease, r.releaseLease) {
		return false
	}
	r.opts.Failpoint("settle.released")

	if !r.runUntilDone(r.writeOfflineMarker, r.restoreNormalStart, r.cleanUp, r.retireJournal) {
		return false
	}
	r.opts.Failpoint("settle.end")
	r.opts.OnStep(state.StepSettle, time.Since(started))
	return true
}

// runUntilDone runs tasks in order, and retries each until it succeeds. It returns false if one fails while the
// sidecar is exiting.
func (r *Rebuild) runUntilDone(tasks ...func(context.Context) error) bool {
	for _, task := range tasks {
		for {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(r.processCtx), attemptTimeout)
			err := task(ctx)
			cancel()
			if err == nil {
				break
			}

			r.log.Error("cannot finalize the rebuild; will retry", "error", err)
			if retry.Wait(r.processCtx, recoveryRetryInterval) != nil {
				return false
			}
		}
	}
	return true
}

// markSeriesVerified records that cloning is known to work on this node with the server's current major version
// (release series). It does so only if the rebuild succeeded and validated a clone in a temporary mysqld
// (StepTestStart).
func (r *Rebuild) markSeriesVerified() {
	rec := r.journal.Record
	succeeded := (rec.Outcome == model.Passed || rec.Outcome == model.Healed) && !rec.IsRollback() && !rec.IsRestoreTest()
	cloned := slices.ContainsFunc(rec.Steps, func(s model.StepTime) bool { return s.Name == state.StepTestStart })
	if succeeded && cloned {
		r.opts.MarkSeriesVerified(rec.ID)
	}
}

// tryCleanUp makes one attempt to remove the rebuild's temporary files and leftover data. It logs a failure, and always
// returns nil.
func (r *Rebuild) tryCleanUp(ctx context.Context) error {
	if err := r.cleanUp(ctx); err != nil {
		r.log.Warn("cannot clean up after the rebuild; will retry", "error", err)
	}
	return nil
}

// tryReleaseResources calls releaseResources and only logs a failure.
func (r *Rebuild) tryReleaseResources(context.Context) error {
	if err := r.releaseResources(); err != nil {
		r.log.Warn("cannot release the datadir locks or kill a temporary mysqld; will retry", "error", err)
	}
	return nil
}

// releaseLease releases the cluster's rebuild lease, which also publishes the history entry. It is not an error if the
// lease has already expired or was ended by `resilver ack`. If the clone is waiting for a later swap, any other failure
// is only logged.
func (r *Rebuild) releaseLease(ctx context.Context) (err error) {
	pending := r.journal.Record.CopyPending
	if pending { // the clone waits for a later swap; ReportPending will try again, so do not wait long
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, reportPendingTimeout)
		defer cancel()
	}

	if r.lease != nil {
		err = r.lease.Release(ctx, r.journal.Record)
	} else {
		err = r.opts.Leases.ReleaseByToken(ctx, r.journal.Token, r.journal.Record)
	}

	switch {
	case err == nil, errors.Is(err, model.ErrLeaseLost), errors.Is(err, model.ErrTokenStale):
	case pending:
		r.log.Warn("cannot report the pending clone to the cluster; will report it later", "error", err)
	default:
		return fmt.Errorf("release the rebuild lease: %w", err)
	}
	return nil
}

// retireJournal removes the journal of a rebuild that has ended. Unless the node is still wiped (without data), it also
// removes the saved replication password and the marker file of the wipe. There is one exception: if the rebuild's
// clone is waiting to be swapped in later, retireJournal removes nothing, and only renames the journal to keep it for
// that swap.
func (r *Rebuild) retireJournal(context.Context) error {
	if r.journal.Record.CopyPending {
		// Write the journal again, in case that failed when the job ended.
		if err := r.updateJournal(func(*journal.Journal) {}); err != nil {
			return err
		}
		return journal.Suspend(r.opts.StateDir)
	}

	stillWiped, err := mysqld.RemoveWipeMarkerIfStale(r.opts.StateDir)
	if err != nil {
		return err
	}
	if !stillWiped {
		if err := statedir.Remove(mysqld.PasswordPath(r.opts.StateDir)); err != nil {
			return err
		}
	}
	return journal.Remove(r.opts.StateDir)
}

// releaseResources releases the datadir locks and the handle on the live mysqld, and kills any temporary mysqld.
func (r *Rebuild) releaseResources() error {
	errs := []error{r.locks.Release()}
	if r.process != nil {
		errs = append(errs, r.process.Close())
		r.process = nil
	}

	if r.staging.Root == "" {
		return errors.Join(errs...)
	}

	killed, err := sandbox.KillOrphans(r.staging.Root)
	if killed > 0 || err != nil {
		r.log.Warn("killed temporary mysqld processes left by an earlier sidecar", "count", killed, "error", err)
	}
	return errors.Join(append(errs, err)...)
}

// cleanUp removes temporary files and disposes of the data that is no longer live. After a swap it moves the old
// datadir into quarantine, where old datadirs are kept. With --wipe-first it deletes the old datadir instead. If there
// was no swap, it removes the clone, unless the clone is waiting for a later swap. The journal must remain until
// cleanUp succeeds, because only the journal tells the old datadir from the clone.
func (r *Rebuild) cleanUp(context.Context) error {
	releaseErr := r.releaseResources()
	if r.staging.Root == "" {
		return releaseErr
	}

	errs := []error{releaseErr}
	if releaseErr == nil {
		errs = append(errs, sandbox.CleanWorkDirs(r.staging.Root))
	}
	r.removePartialBackup()
	if scratch, err := r.staging.Find(datadir.NameScratch); err == nil {
		errs = append(errs, r.staging.Discard(scratch))
	}

	swapped, err := r.journal.Swap().IsApplied()
	switch {
	case err != nil:
		errs = append(errs, err)
	case r.journal.Record.CopyPending:
	// The clone stays for a later swap.
	case !swapped:
		errs = append(errs, r.dropClone())
	case r.journal.Wiping() && r.journal.Renames.Completed:
		errs = append(errs, r.removeData())
	case r.journal.Wiped:
		errs = append(errs, r.journal.Swap().DropPlaceholder(r.staging))
	default:
		errs = append(errs, r.quarantineOldDatadir())
	}
	return errors.Join(errs...)
}

// dropClone removes a complete or partial clone that was not swapped in. It also removes this rebuild's archive of
// errant transactions. It removes nothing once a flashback has begun to undo those transactions in place.
func (r *Rebuild) dropClone() (err error) {
	j := &r.journal
	switch {
	case j.Flashback != nil && j.Flashback.Begun:
		return nil // the archive may be the only copy of the errant transactions
	case j.Flashback != nil, precedesCloning(j.EndedIn):
		return r.dropArchive() // nothing was cloned, so a directory in the staging area may be old data
	case j.RollbackID != "":
	// j.Staged is the old datadir, which stays in quarantine.
	case j.Staged.Ino != 0:
		err = r.staging.Discard(j.Staged)
	case j.EndedIn == state.StepStage, j.EndedIn == state.StepWipe:
		// The directory may have been created but not yet journaled.
		if staged, adoptErr := r.staging.FindUnjournaled(datadir.NameNew, j.Live); adoptErr == nil {
			err = r.staging.Discard(staged)
		}
	}
	return errors.Join(err, r.dropArchive(), j.Swap().Abandon())
}

// quarantineOldDatadir moves the replaced data into quarantine, where old datadirs are kept. One case needs more work
// first: a rollback that moved the datadir's files one by one, and so into a directory with another inode. The offline
// marker file identifies by inode the datadir that a failed rebuild left offline, so that file is updated.
func (r *Rebuild) quarantineOldDatadir() error {
	if byEntry := swap.ManagedDatadir(r.journal.ManagedDirs); byEntry != nil && r.journal.RollbackID != "" {
		quarantined, err := datadir.RefOf(byEntry.QuarantineDir(r.ID()))
		if err == nil {
			err = r.moveOfflineMarker(map[uint64]uint64{
				r.journal.Live.Ino:   quarantined.Ino,
				r.journal.Staged.Ino: r.journal.Live.Ino,
			})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.journal.Swap().Quarantine(r.staging, r.journal.FinalState)
}

// datadirAfterSwap returns the directory that is the datadir once the swap is done. Normally that is the clone's
// directory, moved to the live datadir's path. In two cases it is the live directory itself: if its files are swapped
// one by one, and in a flashback, which undoes transactions in place and swaps nothing.
func (r *Rebuild) datadirAfterSwap() datadir.Ref {
	if swap.ManagedDatadir(r.journal.ManagedDirs) != nil || r.journal.Flashback != nil {
		return r.journal.Live
	}
	return r.journal.Staged.At(r.journal.Live.Path)
}
