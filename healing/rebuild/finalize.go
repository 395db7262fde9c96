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
	if errors.Is(err, ErrStopping) && r.past {
		r.log.Warn("rebuild interrupted; the sidecar will resume it from the journal at its next start", "step", r.j.Step, "error", err)
		return false
	}
	r.conclude(err)
	return r.settle()
}

// conclude turns the last error into the outcome.
func (r *Rebuild) conclude(err error) {
	note := r.note(func(j *journal.Journal) {
		rec := &j.Record
		rec.Bytes = max(rec.Bytes, r.bytes)
		rec.Ended = state.StampOf(time.Now())
		rec.Outcome = outcomeOf(err)
		cut := r.lostTouch(err)
		if fault, is := errors.AsType[*donorError](err); is && !cut {
			rec.DonorFault, rec.DonorFaultTransient = fault.err.Error(), fault.passes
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
			rec.Error = r.wentBack()
		}
		if cut {
			rec.Error = "network partition: " + rec.Error
		}
		if w := r.o.Wiped(); w != nil && err != nil {
			rec.Error += "; " + w.Condition().Message() + "; the next rebuild starts automatically if policy.mode is heal and the circuit breaker is closed; otherwise run `resilver rebuild` on " + rec.Node
		}
		if rec.Outcome == model.Failed {
			switch {
			case j.Flashback != nil && j.Flashback.Undone:
				rec.Error += "; the errant transactions were archived and rolled back: fix the cause, then run `resilver ack` and `resilver rejoin` on " + rec.Node
			case j.Flashback != nil && j.Flashback.Begun:
				rec.Error += "; the errant transactions were archived and may have been rolled back: fix the cause, then run `resilver ack` and `resilver rejoin` on " + rec.Node
			case errors.Is(err, errTaken):
				rec.Error += "; resilver left the server unchanged: if its state is intended, run `resilver ack` to allow rebuilds again"
			case j.At(state.StepAttach):
				rec.Error += "; mysqld stays on the new clone, " + closedTo(j) + " and without a replication source: configure the source manually, then run `resilver ack` and `resilver rebuild` on " + rec.Node
			case j.At(state.StepVerify):
				rec.Error += "; mysqld stays on the new clone, " + closedTo(j) + ": fix the cause, then run `resilver ack` and `resilver rebuild` on " + rec.Node
			}
		}
		// Given up before the first step (it has no name then) or before stage, or because
		// another server has become the primary.
		// A copy that was begun has cost something, and is charged, unless the system
		// ended it; so is one whose sidecar died, or one that dies each time would never
		// meet its budget.
		rec.NotAttempted = rec.Outcome == model.Cancelled && !errors.Is(err, errDied) &&
			(cut || rec.DonorFault != "" || errors.Is(err, errChanged) || errors.Is(err, ErrShutdownRequested) || j.Flashback != nil && !j.Flashback.Begun || j.At("", state.StepPreflight, state.StepRepair, state.StepQuarantine))
		if rec.CopyPending = r.keeps(err); rec.CopyPending {
			rec.NotAttempted, rec.Error = true, "the finished clone is waiting to be swapped in (to discard it, run `resilver cancel` on "+rec.Node+"): "+err.Error()
			// These were about what was there then.
			j.Override = slices.DeleteFunc(slices.Clone(j.Override), func(id string) bool { return id == "breaker" || id == "no-replicas-attached" })
		}
	})
	if note != nil {
		r.log.Error("cannot write the journal", "error", note)
	}
	if rec := r.j.Record; rec.IsDrill() && rec.Outcome == model.Failed {
		r.log.Warn("drill failed: a rebuild of this node would currently fail", "error", rec.Error, "step", r.j.Step)
	}
	r.log.Info("rebuild ended", "trigger", r.j.Record.Trigger, "outcome", r.j.Record.Outcome, "error", r.j.Record.Error, "step", r.j.Step)
}

// How often a server is closed for one copy, and how often that is taken up in vain although every
// guard has passed.
const (
	mostClosings = 3
	mostTries    = 20
)

// keeps says that the copy outlasts a job that has ended so: it is finished, the old server serves,
// and nothing says that it could never take that one's place. The mutex is held.
func (r *Rebuild) keeps(err error) bool {
	unmoved := r.j.At(state.StepTestStart) || r.j.At(state.StepStop) && !r.j.Done
	return r.j.Finished() && unmoved && r.j.Record.Outcome == model.Cancelled && r.j.CancelledBy == "" && r.j.OfflineCount < mostClosings && r.j.SwapAttempts < mostTries &&
		!errors.Is(err, errUseless) && !errors.Is(err, errChanged) && !statedir.IsDiskFull(err)
}

// lostTouch says that a copy came to nothing because its lease was lost, or because
// the cluster was out of reach. That is nobody's fault, and nothing is charged for it.
// The mutex is held.
func (r *Rebuild) lostTouch(err error) bool {
	if err == nil || r.past || errors.Is(err, errCancelled) || errors.Is(err, errDied) || errors.Is(err, ErrStopping) {
		return false
	}
	return errors.Is(err, model.ErrLeaseLost) || errors.Is(err, model.ErrNoQuorum) || r.j.At(state.StepStage) && r.cutLately()
}

// closedTo says whom a closed server keeps out: MariaDB has no offline_mode, and
// its clients read on. It has no server_uuid either.
func closedTo(j *journal.Journal) string {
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
	case errors.Is(err, errTaken):
		return model.Failed
	case errors.Is(err, errRolledBack):
		return model.RolledBack
	case errors.Is(err, errCancelled), errors.Is(err, errDied), errors.Is(err, ErrStopping):
		return model.Cancelled
	}
	return model.Failed
}

// settle is the last step: what was left behind goes, the lease is released
// with the record, and only then the journal. Each is tried until it succeeds;
// where the process ends before, the journal has the outcome for the next one.
func (r *Rebuild) settle() (done bool) {
	began := time.Now()
	if err := r.note(func(j *journal.Journal) {
		if !j.At(state.StepSettle) {
			j.EndedIn = j.Step
		}
		j.Step, j.Done = state.StepSettle, false
	}); err != nil {
		r.log.Error("cannot write the journal", "error", err)
	}
	r.proves()
	r.o.Failpoint("settle.begin")
	// What cannot be removed now, as on a disk that has died, must not keep the
	// lease: it is tried once before the release, and for as long as it takes
	// after it.
	before := r.tidyOnce
	if r.j.Record.IsDrill() {
		before = r.quietOnce // a rebuild elsewhere must not wait for a whole copy to be removed
	}
	released := func(context.Context) error { r.o.Failpoint("settle.released"); return nil }
	for _, part := range []func(context.Context) error{before, r.release, released, r.keepClosed, r.startAsConfigured, r.tidy, r.forget} {
		for {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(r.life), settleAttempt)
			err := part(ctx)
			cancel()
			if err == nil {
				break
			}
			r.log.Error("cannot finalize the rebuild; will retry", "error", err)
			if retry.Wait(r.life, backPause) != nil {
				return false
			}
		}
	}
	r.o.Failpoint("settle.end")
	r.o.OnStep(state.StepSettle, time.Since(began))
	return true
}

// proves notes that a copy has worked here, on this series of servers.
func (r *Rebuild) proves() {
	rec := r.j.Record
	done := (rec.Outcome == model.Passed || rec.Outcome == model.Healed) && !rec.IsRollback()
	if done && slices.ContainsFunc(rec.Steps, func(s model.StepTime) bool { return s.Name == state.StepTestStart }) {
		r.o.MarkSeriesVerified(rec.ID)
	}
}

// tidyOnce is a first try, which may fail.
func (r *Rebuild) tidyOnce(ctx context.Context) error {
	if err := r.tidy(ctx); err != nil {
		r.log.Warn("cannot clean up after the rebuild; will retry", "error", err)
	}
	return nil
}

// quietOnce is a first try to end what still works for the copy.
func (r *Rebuild) quietOnce(context.Context) error {
	if err := r.quiet(); err != nil {
		r.log.Warn("cannot release the datadir locks or kill a temporary mysqld; will retry", "error", err)
	}
	return nil
}

// settleAttempt bounds one try of a part of settle.
const settleAttempt = 20 * time.Second

// release ends the lease with the record. One that has ended already,
// because it expired or an operator said ack, is not needed any more.
func (r *Rebuild) release(ctx context.Context) (err error) {
	waits := r.j.Record.CopyPending
	if waits { // not for the group: who comes back to the copy tells it
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, tellPatience)
		defer cancel()
	}
	if r.lease != nil {
		err = r.lease.Release(ctx, r.j.Record)
	} else {
		err = r.o.Leases.ReleaseByToken(ctx, r.j.Token, r.j.Record)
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

// forget removes the journal, and what it kept apart; that of a copy which waits is its label.
func (r *Rebuild) forget(context.Context) error {
	if r.j.Record.CopyPending {
		if err := r.note(func(*journal.Journal) {}); err != nil { // it may not have been written when the job ended
			return err
		}
		return journal.Suspend(r.o.StateDir)
	}
	bare, err := mysqld.RemoveWipeMarker(r.o.StateDir)
	if err == nil && !bare {
		err = statedir.Remove(mysqld.PasswordPath(r.o.StateDir))
	}
	if err != nil {
		return err
	}
	return journal.Remove(r.o.StateDir)
}

// quiet lets go of the live server and ends private ones that are left.
func (r *Rebuild) quiet() error {
	errs := []error{r.locks.Release()}
	if r.process != nil {
		errs = append(errs, r.process.Close())
		r.process = nil
	}
	if r.place.Root == "" {
		return errors.Join(errs...)
	}
	n, err := sandbox.KillOrphans(r.place.Root)
	if n > 0 || err != nil {
		r.log.Warn("killed temporary mysqld processes left by an earlier sidecar", "count", n, "error", err)
	}
	return errors.Join(append(errs, err)...)
}

// tidy removes what is of no use any more and sets the old datadir aside. The
// journal stays until it has succeeded, because only it says what is what.
func (r *Rebuild) tidy(context.Context) error {
	errs := []error{r.quiet()}
	if r.place.Root == "" {
		return errors.Join(errs...)
	}
	if errs[0] == nil {
		errs = append(errs, sandbox.CleanWorkDirs(r.place.Root))
	}
	r.dropUnkept()
	if scratch, err := r.place.Find(datadir.NameScratch); err == nil {
		errs = append(errs, r.place.Discard(scratch))
	}
	switch done, err := r.j.Swap().Done(); {
	case err != nil:
		errs = append(errs, err)
	case r.j.Record.CopyPending:
	case !done:
		errs = append(errs, r.dropCopy())
	case r.j.Wiping() && r.j.Renames.Completed:
		errs = append(errs, r.removeData())
	case r.j.Wiped:
		errs = append(errs, r.j.Swap().DropPlaceholder(r.place))
	default:
		errs = append(errs, r.keepOld())
	}
	return errors.Join(errs...)
}

// dropCopy removes what there is of data that have not gone live.
func (r *Rebuild) dropCopy() (err error) {
	switch {
	case r.j.Flashback != nil && r.j.Flashback.Begun:
		return nil // the archive has what the live datadir lacks from now on
	case r.j.Flashback != nil, slices.Contains([]state.Step{"", state.StepPreflight, state.StepRepair, state.StepQuarantine}, r.j.EndedIn):
		return r.dropArchive() // nothing else of this rebuild can be there; what is may be old data
	case r.j.RollbackID != "": // the old datadir is in quarantine, where it was
	case r.j.Staged.Ino != 0:
		err = r.place.Discard(r.j.Staged)
	case r.j.EndedIn == state.StepStage, r.j.EndedIn == state.StepWipe: // made, and not in the journal yet
		if staged, missing := r.place.Adopt(datadir.NameNew, r.j.Live); missing == nil {
			err = r.place.Discard(staged)
		}
	}
	return errors.Join(err, r.dropArchive(), r.j.Swap().Abandon())
}

// keepOld puts the old data into quarantine.
func (r *Rebuild) keepOld() error {
	if whole := swap.ByEntry(r.j.ExternalDirs); whole != nil && r.j.RollbackID != "" {
		shelf, err := datadir.RefOf(whole.QuarantineDir(r.ID()))
		if err == nil {
			err = r.moveClosed(map[uint64]uint64{r.j.Live.Ino: shelf.Ino, r.j.Staged.Ino: r.j.Live.Ino})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.j.Swap().Quarantine(r.place, r.j.FinalState)
}

// keepClosed writes the note where there is something to note.
func (r *Rebuild) keepClosed(context.Context) error {
	if r.j.Record.Outcome != model.Failed || !slices.Contains([]state.Step{state.StepRewind, state.StepAttach, state.StepVerify}, r.j.EndedIn) ||
		r.j.Flashback != nil && r.j.Persisted == nil { // it was never closed
		return nil
	}
	persisted, offline, err := r.openAs()
	if err != nil {
		return err
	}
	return statedir.Store(mysqld.OfflineMarkerPath(r.o.StateDir), mysqld.OfflineMarker{
		Rebuild: r.j.Record.ID, Datadir: r.swapped(), OfflineMode: offline, Persisted: persisted,
	})
}

// swapped is the directory that is the datadir after the swap.
func (r *Rebuild) swapped() datadir.Ref {
	if swap.ByEntry(r.j.ExternalDirs) != nil || r.j.Flashback != nil {
		return r.j.Live
	}
	return r.j.Staged.At(r.j.Live.Path)
}

// moveClosed has the note of an earlier rebuild that failed follow the data that it is about,
// once: from one directory to another, by their inodes.
func (r *Rebuild) moveClosed(to map[uint64]uint64) error {
	var note mysqld.OfflineMarker
	_, err := statedir.Load(mysqld.OfflineMarkerPath(r.o.StateDir), &note)
	if err != nil || note.MovedBy == r.ID() || to[note.Datadir.Ino] == 0 {
		return err
	}
	note.Datadir.Ino, note.MovedBy = to[note.Datadir.Ino], r.ID()
	return statedir.Store(mysqld.OfflineMarkerPath(r.o.StateDir), note)
}

// startAsConfigured gives the next start back to the option files, unless a rebuild has left
// a copy in service that was never verified. One that never found the datadir has closed nothing.
func (r *Rebuild) startAsConfigured(context.Context) error {
	if r.j.Live.Path == "" || r.o.LeftOfflineBy(r.j.Live.Path) != "" {
		return nil
	}
	return r.o.DisableReadOnlyStart()
}

// managerCloses says that mysqld's manager starts it closed to writers, whatever its option
// files say. One that does not answer is not counted on.
func (r *Rebuild) managerCloses(ctx context.Context) bool {
	status, err := r.o.Service.Status(ctx)
	return err == nil && status.SupportsReadOnlyStart
}

// openAs is how the new server is to be opened: what mysqld-auto.cnf said, and
// whether offline_mode was on, as the server was before resilver closed it,
// now or in an earlier rebuild that failed. What an operator has opened since
// then is open.
func (r *Rebuild) openAs() (mysql.Persisted, bool, error) {
	persisted, offline := r.j.Persisted, r.j.PreviousAccess != nil && r.j.PreviousAccess.OfflineMode
	note, err := mysqld.ReadOfflineMarker(r.o.StateDir, r.j.Live)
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
