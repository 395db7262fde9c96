package rebuild

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// finish records how the rebuild ended, cleans up behind it and releases the
// lease. What the process leaves in the middle of stop to verify stays in the
// journal, which leads the next one on.
func (r *Rebuild) finish(err error) (ended bool) {
	if errors.Is(err, ErrStopping) && r.committed {
		r.log.Warn("rebuild interrupted; the sidecar will resume it from the journal at its next start", "step", r.journal.Step, "error", err)
		return false
	}
	r.recordOutcome(err)
	return r.settle()
}

// recordOutcome turns the last error into the outcome.
func (r *Rebuild) recordOutcome(err error) {
	note := r.updateJournal(func(j *journal.Journal) {
		rec := &j.Record
		rec.Bytes = max(rec.Bytes, r.bytesCopied)
		rec.Ended = state.StampOf(time.Now())
		rec.Outcome = outcomeOf(err)
		cut := r.causedByPartition(err)
		if fault, is := errors.AsType[*donorError](err); is && !cut {
			rec.DonorFault, rec.DonorFaultTransient = fault.err.Error(), fault.transient
		}
		if rec.DonorFault != "" && (!rec.IsDrill() || rec.DonorFaultTransient) {
			rec.Outcome = model.Cancelled // nothing was touched, and the next donor gets its turn at once
		}
		if cut {
			rec.Outcome = model.Cancelled
		}
		switch {
		case rec.IsDrill() && rec.Outcome == model.Healed:
			rec.Outcome = model.Passed
		case rec.IsRollback():
			rec.Outcome = rollbackOutcome(rec.Outcome)
		}
		if err != nil {
			rec.Error = err.Error()
		} else if rec.IsRollback() {
			rec.Error = r.rollbackSummary()
		}
		if cut {
			rec.Error = "network partition: " + rec.Error
		}
		if w := r.opts.Wiped(); w != nil && err != nil {
			rec.Error += "; " + w.Condition().Message() + "; the next rebuild starts automatically if policy.mode is heal and the circuit breaker is closed; otherwise run `resilver rebuild` on " + rec.Node
		}
		if rec.Outcome == model.Failed {
			switch {
			case j.Flashback != nil && j.Flashback.Undone:
				rec.Error += "; the errant transactions were archived and rolled back: fix the cause, then run `resilver ack` and `resilver rejoin` on " + rec.Node
			case j.Flashback != nil && j.Flashback.Begun:
				rec.Error += "; the errant transactions were archived and may have been rolled back: fix the cause, then run `resilver ack` and `resilver rejoin` on " + rec.Node
			case errors.Is(err, errInUse):
				rec.Error += "; resilver left the server unchanged: if its state is intended, run `resilver ack` to allow rebuilds again"
			case j.At(state.StepAttach):
				rec.Error += "; mysqld stays on the new clone, " + offlineDescription(j) + " and without a replication source: configure the source manually, then run `resilver ack` and `resilver rebuild` on " + rec.Node
			case j.At(state.StepVerify):
				rec.Error += "; mysqld stays on the new clone, " + offlineDescription(j) + ": fix the cause, then run `resilver ack` and `resilver rebuild` on " + rec.Node
			}
		}
		// Given up before the first step (it has no name then) or before stage, or because
		// another server has become the primary.
		// A copy that was begun has cost something, and is charged, unless the system
		// ended it; so is one whose sidecar died, or one that dies each time would never
		// meet its budget.
		rec.NotAttempted = rec.Outcome == model.Cancelled && !errors.Is(err, errSidecarDied) &&
			(cut || rec.DonorFault != "" || errors.Is(err, errClusterChanged) || errors.Is(err, ErrShutdownRequested) || j.Flashback != nil && !j.Flashback.Begun || j.At("", state.StepPreflight, state.StepRepair, state.StepQuarantine))
		if rec.CopyPending = r.keepsCopy(err); rec.CopyPending {
			rec.NotAttempted, rec.Error = true, "the finished clone is waiting to be swapped in (to discard it, run `resilver cancel` on "+rec.Node+"): "+err.Error()
			// These were about what was there then.
			j.Override = slices.DeleteFunc(slices.Clone(j.Override), func(id string) bool { return id == "breaker" || id == "no-replicas-attached" })
		}
	})
	if note != nil {
		r.log.Error("cannot write the journal", "error", note)
	}
	if rec := r.journal.Record; rec.IsDrill() && rec.Outcome == model.Failed {
		r.log.Warn("drill failed: a rebuild of this node would currently fail", "error", rec.Error, "step", r.journal.Step)
	}
	r.log.Info("rebuild ended", "trigger", r.journal.Record.Trigger, "outcome", r.journal.Record.Outcome, "error", r.journal.Record.Error, "step", r.journal.Step)
}

// How often a server is closed for one copy, and how often that is taken up in vain although every
// guard has passed.
const (
	maxOfflineCount = 3
	maxSwapAttempts = 20
)

// keepsCopy says that the copy outlasts a job that has ended so: it is finished, the old server serves,
// and nothing says that it could never take that one's place. The mutex is held.
func (r *Rebuild) keepsCopy(err error) bool {
	unmoved := r.journal.At(state.StepTestStart) || r.journal.At(state.StepStop) && !r.journal.Done
	return r.journal.Finished() && unmoved && r.journal.Record.Outcome == model.Cancelled && r.journal.CancelledBy == "" && r.journal.OfflineCount < maxOfflineCount && r.journal.SwapAttempts < maxSwapAttempts &&
		!errors.Is(err, errCopyUnusable) && !errors.Is(err, errClusterChanged) && !statedir.IsDiskFull(err)
}

// causedByPartition says that a copy came to nothing because its lease was lost, or because
// the cluster was out of reach. That is nobody's fault, and nothing is charged for it.
// The mutex is held.
func (r *Rebuild) causedByPartition(err error) bool {
	if err == nil || r.committed || errors.Is(err, errCancelled) || errors.Is(err, errSidecarDied) || errors.Is(err, ErrStopping) {
		return false
	}
	return errors.Is(err, model.ErrLeaseLost) || errors.Is(err, model.ErrNoQuorum) || r.journal.At(state.StepStage) && r.recentlyPartitioned()
}

// offlineDescription says whom a closed server keeps out: MariaDB has no offline_mode, and
// its clients read on. It has no server_uuid either.
func offlineDescription(j *journal.Journal) string {
	if strings.HasPrefix(j.UUID, "server-id:") {
		return "read-only"
	}
	return "in offline_mode"
}

// outcomeOf tells a failure from a rebuild that was only given up: by a guard,
// an operator, the end of the process or its death.
func outcomeOf(err error) model.Result {
	switch {
	case err == nil:
		return model.Healed
	case errors.Is(err, errInUse):
		return model.Failed
	case errors.Is(err, errRolledBack):
		return model.RolledBack
	case errors.Is(err, errCancelled), errors.Is(err, errSidecarDied), errors.Is(err, ErrStopping):
		return model.Cancelled
	}
	return model.Failed
}

// settle is the last step: what was left behind goes, the lease is released
// with the record, and only then the journal. Each is tried until it succeeds;
// where the process ends before, the journal has the outcome for the next one.
func (r *Rebuild) settle() (done bool) {
	began := time.Now()
	if err := r.updateJournal(func(j *journal.Journal) {
		if !j.At(state.StepSettle) {
			j.EndedIn = j.Step
		}
		j.Step, j.Done = state.StepSettle, false
	}); err != nil {
		r.log.Error("cannot write the journal", "error", err)
	}
	r.markSeriesVerified()
	r.opts.Failpoint("settle.begin")
	// What cannot be removed now, as on a disk that has died, must not keep the
	// lease: it is tried once before the release, and for as long as it takes
	// after it.
	before := r.tryCleanUp
	if r.journal.Record.IsDrill() {
		before = r.tryReleaseResources // a rebuild elsewhere must not wait for a whole copy to be removed
	}
	released := func(context.Context) error { r.opts.Failpoint("settle.released"); return nil }
	for _, part := range []func(context.Context) error{before, r.releaseLease, released, r.writeOfflineMarker, r.restoreNormalStart, r.cleanUp, r.retireJournal} {
		for {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(r.processCtx), attemptTimeout)
			err := part(ctx)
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
	r.opts.Failpoint("settle.end")
	r.opts.OnStep(state.StepSettle, time.Since(began))
	return true
}

// markSeriesVerified notes that a copy has worked here, on this series of servers.
func (r *Rebuild) markSeriesVerified() {
	rec := r.journal.Record
	done := (rec.Outcome == model.Passed || rec.Outcome == model.Healed) && !rec.IsRollback()
	if done && slices.ContainsFunc(rec.Steps, func(s model.StepTime) bool { return s.Name == state.StepTestStart }) {
		r.opts.MarkSeriesVerified(rec.ID)
	}
}

// tryCleanUp is a first try, which may fail.
func (r *Rebuild) tryCleanUp(ctx context.Context) error {
	if err := r.cleanUp(ctx); err != nil {
		r.log.Warn("cannot clean up after the rebuild; will retry", "error", err)
	}
	return nil
}

// tryReleaseResources is a first try to end what still works for the copy.
func (r *Rebuild) tryReleaseResources(context.Context) error {
	if err := r.releaseResources(); err != nil {
		r.log.Warn("cannot release the datadir locks or kill a temporary mysqld; will retry", "error", err)
	}
	return nil
}

// attemptTimeout bounds one try of a part of settle.
const attemptTimeout = 20 * time.Second

// releaseLease ends the lease with the record. One that has ended already,
// because it expired or an operator said ack, is not needed any more.
func (r *Rebuild) releaseLease(ctx context.Context) (err error) {
	waits := r.journal.Record.CopyPending
	if waits { // not for the group: who comes back to the copy tells it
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
	case waits:
		r.log.Warn("cannot report the pending clone to the cluster; will report it later", "error", err)
	default:
		return fmt.Errorf("release the rebuild lease: %w", err)
	}
	return nil
}

// retireJournal removes the journal, and what it kept apart; that of a copy which waits is its label.
func (r *Rebuild) retireJournal(context.Context) error {
	if r.journal.Record.CopyPending {
		if err := r.updateJournal(func(*journal.Journal) {}); err != nil { // it may not have been written when the job ended
			return err
		}
		return journal.Suspend(r.opts.StateDir)
	}
	bare, err := mysqld.RemoveWipeMarker(r.opts.StateDir)
	if err == nil && !bare {
		err = statedir.Remove(mysqld.PasswordPath(r.opts.StateDir))
	}
	if err != nil {
		return err
	}
	return journal.Remove(r.opts.StateDir)
}

// releaseResources lets go of the live server and ends private ones that are left.
func (r *Rebuild) releaseResources() error {
	errs := []error{r.locks.Release()}
	if r.process != nil {
		errs = append(errs, r.process.Close())
		r.process = nil
	}
	if r.staging.Root == "" {
		return errors.Join(errs...)
	}
	n, err := sandbox.KillOrphans(r.staging.Root)
	if n > 0 || err != nil {
		r.log.Warn("killed temporary mysqld processes left by an earlier sidecar", "count", n, "error", err)
	}
	return errors.Join(append(errs, err)...)
}

// cleanUp removes what is of no use any more and sets the old datadir aside. The
// journal stays until it has succeeded, because only it says what is what.
func (r *Rebuild) cleanUp(context.Context) error {
	errs := []error{r.releaseResources()}
	if r.staging.Root == "" {
		return errors.Join(errs...)
	}
	if errs[0] == nil {
		errs = append(errs, sandbox.CleanWorkDirs(r.staging.Root))
	}
	r.removePartialBackup()
	if scratch, err := r.staging.Find(datadir.NameScratch); err == nil {
		errs = append(errs, r.staging.Discard(scratch))
	}
	switch done, err := r.journal.Swap().Done(); {
	case err != nil:
		errs = append(errs, err)
	case r.journal.Record.CopyPending:
	case !done:
		errs = append(errs, r.dropCopy())
	case r.journal.Wiping() && r.journal.Renames.Completed:
		errs = append(errs, r.removeData())
	case r.journal.Wiped:
		errs = append(errs, r.journal.Swap().DropPlaceholder(r.staging))
	default:
		errs = append(errs, r.quarantineOldDatadir())
	}
	return errors.Join(errs...)
}

// dropCopy removes what there is of data that have not gone live.
func (r *Rebuild) dropCopy() (err error) {
	switch {
	case r.journal.Flashback != nil && r.journal.Flashback.Begun:
		return nil // the archive has what the live datadir lacks from now on
	case r.journal.Flashback != nil, slices.Contains([]state.Step{"", state.StepPreflight, state.StepRepair, state.StepQuarantine}, r.journal.EndedIn):
		return r.dropArchive() // nothing else of this rebuild can be there; what is may be old data
	case r.journal.RollbackID != "": // the old datadir is in quarantine, where it was
	case r.journal.Staged.Ino != 0:
		err = r.staging.Discard(r.journal.Staged)
	case r.journal.EndedIn == state.StepStage, r.journal.EndedIn == state.StepWipe: // made, and not in the journal yet
		if staged, missing := r.staging.Adopt(datadir.NameNew, r.journal.Live); missing == nil {
			err = r.staging.Discard(staged)
		}
	}
	return errors.Join(err, r.dropArchive(), r.journal.Swap().Abandon())
}

// quarantineOldDatadir puts the old data into quarantine.
func (r *Rebuild) quarantineOldDatadir() error {
	if whole := swap.ByEntry(r.journal.ExternalDirs); whole != nil && r.journal.RollbackID != "" {
		shelf, err := datadir.RefOf(whole.QuarantineDir(r.ID()))
		if err == nil {
			err = r.moveOfflineMarker(map[uint64]uint64{r.journal.Live.Ino: shelf.Ino, r.journal.Staged.Ino: r.journal.Live.Ino})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.journal.Swap().Quarantine(r.staging, r.journal.FinalState)
}

// writeOfflineMarker writes the note where there is something to note.
func (r *Rebuild) writeOfflineMarker(context.Context) error {
	if r.journal.Record.Outcome != model.Failed || !slices.Contains([]state.Step{state.StepRewind, state.StepAttach, state.StepVerify}, r.journal.EndedIn) ||
		r.journal.Flashback != nil && r.journal.Persisted == nil { // it was never closed
		return nil
	}
	persisted, offline, err := r.originalAccess()
	if err != nil {
		return err
	}
	return statedir.Store(mysqld.OfflineMarkerPath(r.opts.StateDir), mysqld.OfflineMarker{
		Rebuild: r.journal.Record.ID, Datadir: r.datadirAfterSwap(), OfflineMode: offline, Persisted: persisted,
	})
}

// datadirAfterSwap is the directory that is the datadir after the swap.
func (r *Rebuild) datadirAfterSwap() datadir.Ref {
	if swap.ByEntry(r.journal.ExternalDirs) != nil || r.journal.Flashback != nil {
		return r.journal.Live
	}
	return r.journal.Staged.At(r.journal.Live.Path)
}

// moveOfflineMarker has the note of an earlier rebuild that failed follow the data that it is about,
// once: from one directory to another, by their inodes.
func (r *Rebuild) moveOfflineMarker(to map[uint64]uint64) error {
	var note mysqld.OfflineMarker
	_, err := statedir.Load(mysqld.OfflineMarkerPath(r.opts.StateDir), &note)
	if err != nil || note.MovedBy == r.ID() || to[note.Datadir.Ino] == 0 {
		return err
	}
	note.Datadir.Ino, note.MovedBy = to[note.Datadir.Ino], r.ID()
	return statedir.Store(mysqld.OfflineMarkerPath(r.opts.StateDir), note)
}

// restoreNormalStart gives the next start back to the option files, unless a rebuild has left
// a copy in service that was never verified. One that never found the datadir has closed nothing.
func (r *Rebuild) restoreNormalStart(context.Context) error {
	if r.journal.Live.Path == "" || r.opts.LeftOfflineBy(r.journal.Live.Path) != "" {
		return nil
	}
	return r.opts.DisableReadOnlyStart()
}

// managerStartsReadOnly says that mysqld's manager starts it closed to writers, whatever its option
// files say. One that does not answer is not counted on.
func (r *Rebuild) managerStartsReadOnly(ctx context.Context) bool {
	status, err := r.opts.Service.Status(ctx)
	return err == nil && status.SupportsReadOnlyStart
}

// originalAccess is how the new server is to be opened: what mysqld-auto.cnf said, and
// whether offline_mode was on, as the server was before resilver closed it,
// now or in an earlier rebuild that failed. What an operator has opened since
// then is open.
func (r *Rebuild) originalAccess() (mysql.Persisted, bool, error) {
	persisted, offline := r.journal.Persisted, r.journal.PreviousAccess != nil && r.journal.PreviousAccess.OfflineMode
	note, err := mysqld.ReadOfflineMarker(r.opts.StateDir, r.journal.Live)
	if err != nil || note == nil {
		return persisted, offline, err
	}
	if allOn(persisted) {
		persisted = note.Persisted
	}
	return persisted, offline && note.OfflineMode, nil
}

// allOn says that mysqld-auto.cnf is still as closing leaves it.
func allOn(p mysql.Persisted) bool {
	for _, v := range p {
		if v == nil || *v != "ON" {
			return false
		}
	}
	return true
}
