package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/backup"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// step is one journaled unit of a job.
type step struct {
	name state.Step
	// deadline is how long the step may run without reporting progress (package stall), unless rebuild.deadlines
	// limits its total time. It is 0 if the step enforces its own limit or must run to completion.
	deadline time.Duration
	run      func(*Rebuild, context.Context) error
	// needed, if set, is asked when the step's turn has come.
	needed func(*Rebuild) bool
}

// job is a sequence of steps. The settle step is in no job, because it follows every outcome.
type job []step

var (
	// cancellableJob can be cancelled at any time. The live server keeps running.
	cancellableJob = job{
		{name: state.StepPreflight, deadline: 3 * time.Minute, run: (*Rebuild).preflight},
		{name: state.StepQuarantine, deadline: 10 * time.Minute, run: (*Rebuild).saveLocalOnlyData},
		{name: state.StepStage, run: (*Rebuild).stage},
		{name: state.StepPrepare, run: (*Rebuild).prepare},
		{name: state.StepChown, deadline: 30 * time.Minute, run: (*Rebuild).applyOwnership},
		{name: state.StepTestStart, deadline: 30 * time.Minute, run: (*Rebuild).testStart},
	}

	// swapJob is reverted if it fails before the new server has started. After a later failure, the new server
	// stays offline. Except for verify, its steps continue when the sidecar is asked to exit, because they are
	// short and the replica is down.
	swapJob = job{
		{name: state.StepStop, deadline: service.ShutdownStallTimeout, run: (*Rebuild).stop},
		{name: state.StepSwap, run: (*Rebuild).swap},
		{name: state.StepStart, deadline: 10 * time.Minute, run: (*Rebuild).start},
		{name: state.StepAttach, deadline: 10 * time.Minute, run: (*Rebuild).attach},
		{name: state.StepVerify, run: (*Rebuild).verify},
	}

	// flashbackJob rolls back the live server's errant transactions and makes it replicate from the primary.
	flashbackJob = append(
		job{{name: state.StepRewind, deadline: time.Hour, run: (*Rebuild).flashback}},
		swapJob.from(state.StepAttach)...,
	)
)

// jobs returns the two sequences of steps that make up the requested operation. The sequence cancellable runs first,
// and normally makes the clone. The sequence critical then changes the live server, and cannot be cancelled. It is nil
// for drills (test rebuilds) and backups.
func (r *Rebuild) jobs() (cancellable, critical job) {
	switch kind := r.kind(); {
	case kind == state.KindBackup:
		return append(cancellableJob.with(state.StepQuarantine, (*Rebuild).prepareStagingForBackup), r.keepStep()), nil

	case kind == state.KindRestoreTest:
		return stageBackupJob(), nil

	case kind == state.KindDrill: // the live data stays, so nothing needs saving
		return cancellableJob.with(state.StepQuarantine, (*Rebuild).prepareStaging), nil

	case kind == state.KindRestore:
		return r.restoreJobs()

	case kind == state.KindRollback: // no attach step: the old datadir has its own replication configuration
		return cancellableJob.before(state.StepQuarantine).with(state.StepPreflight, (*Rebuild).preflightRollback),
			swapJob.before(state.StepAttach).with(state.StepStart, (*Rebuild).startRolledBack)

	case r.journal.Flashback != nil:
		return cancellableJob.before(state.StepStage).with(state.StepQuarantine, (*Rebuild).archiveBeforeFlashback), flashbackJob

	case r.journal.Wiping():
		wipe := step{name: state.StepWipe, deadline: 10 * time.Minute, run: (*Rebuild).wipe}
		return cancellableJob.insert(state.StepStage, wipe), swapJob

	case r.repairFirst:
		return cancellableJob.insert(state.StepQuarantine, step{name: state.StepRepair, run: (*Rebuild).repair}), swapJob
	}
	return cancellableJob, swapJob
}

func (j job) index(name state.Step) int {
	return slices.IndexFunc(j, func(s step) bool { return s.name == name })
}

// from returns the named step and the steps after it.
func (j job) from(name state.Step) job { return j[j.index(name):] }

// before returns the steps that precede the named step.
func (j job) before(name state.Step) job { return j[:j.index(name)] }

// with returns a copy of the job in which the named step calls runFunc instead of its usual function.
func (j job) with(name state.Step, runFunc func(*Rebuild, context.Context) error) job {
	j = slices.Clone(j)
	j[j.index(name)].run = runFunc
	return j
}

// without returns a copy of the job that lacks the named step.
func (j job) without(name state.Step) job { return slices.Concat(j.before(name), j.from(name)[1:]) }

// insert returns a copy of the job with step s inserted directly before nextStep.
func (j job) insert(nextStep state.Step, s step) job {
	return slices.Insert(slices.Clone(j), j.index(nextStep), s)
}

// Run runs the rebuild's steps, or continues an interrupted rebuild, and records the outcome. It returns false if the
// sidecar exits first, so that the next sidecar process has to finish the rebuild.
func (r *Rebuild) Run() (ended bool) {
	stopWatching := r.watchForPartition()
	defer stopWatching()
	defer r.returnToSemiSync()
	defer r.releaseThreads()

	if r.recovery != "" {
		return r.resume()
	}

	var err error
	if !r.resumedPending {
		err = r.runCancellableJob()
		if err == nil && r.journal.Finished() {
			// Drop the in-memory state. The swap then relies on the journal alone, exactly as a postponed swap does.
			err = r.releaseResources()
			r.jobState = jobState{}
		}
	}

	_, critical := r.jobs()
	if err == nil && critical != nil && !r.repaired {
		err = r.runSwapJob(critical)
	}
	if err != nil && !errors.Is(err, ErrStopping) {
		r.resumeThreads() // before the outcome is recorded
	}
	return r.finish(err)
}

// runCancellableJob runs the steps that can still be cancelled, which normally make and validate the clone. If a
// flashback turns out to be impossible, it starts again with a clone. If DDL has spoiled the clone, it takes another.
// If a clone method cannot prepare its clone, it tries the next method. If the wipe step fails, it either restores the
// old data or completes the wipe.
func (r *Rebuild) runCancellableJob() error {
	defer r.releaseSegments()
	ctx := r.ctx
	if r.kind().Yielding() != state.YieldsNever {
		var stop func()
		ctx, stop = r.cancelOnDrillBlocker(ctx)
		defer stop()
	}

	began := time.Now()
	steps, _ := r.jobs()
	if r.kind() == state.KindRestoreTest {
		return r.runRestoreTest(ctx, steps)
	}
	err := r.runSteps(ctx, steps)
	if storeErr := backup.RecordDamage(ctx, r.restoring, err); storeErr != nil {
		r.log.Warn("cannot record the damage in the store", "error", storeErr)
	}
	if errors.Is(err, errNeedsClone) && ctx.Err() == nil {
		err = r.fallBackToClone(err)
		if err == nil {
			steps, _ = r.jobs()
			err = r.runSteps(ctx, steps)
		}
	}
	if err != nil && r.journal.At(state.StepWipe) && !r.journal.Done {
		return r.recoverWipe(err)
	}

	for clones := 1; err != nil && ctx.Err() == nil; clones++ {
		nextMethod := ""
		switch spoiled := r.spoiledByDDL(ctx, err); {
		case spoiled && mayCloneAgain(clones, time.Since(began)):
			nextMethod = r.journal.Record.Method
		case spoiled, errors.Is(err, errPrepareFailed):
			nextMethod, clones = r.nextMethod(ctx), 0
		}
		if nextMethod == "" {
			break
		}

		r.log.Warn("discarding the clone, and taking another", "method", nextMethod, "error", err)
		if discardErr := r.discardClone(nextMethod); discardErr != nil {
			return errors.Join(err, discardErr)
		}
		err = r.runSteps(ctx, steps.from(state.StepStage))
	}
	return err
}

// runSwapJob runs the steps that change the live server, and handles their failure. A failure up to and including the
// start step restores the old server. A later failure keeps the new server, which has the better data, but leaves it
// offline. If the host is shutting down, recovery is left to the next sidecar process.
func (r *Rebuild) runSwapJob(steps job) error {
	ctx, stop := r.untilHostShutdown()
	err := r.runSteps(ctx, steps)
	stop()
	for err != nil && r.hostShuttingDown() {
		if retry.Wait(r.processCtx, shutdownPollInterval) != nil { // the shutdown may still be aborted
			return fmt.Errorf("%w: the host is shutting down: %w", ErrStopping, err)
		}
	}

	switch {
	case err == nil, errors.Is(err, errInUse):
		return err
	case !r.committed && errors.Is(err, errCancelled):
		return err
	case !r.committed:
		return outcomef(errCancelled, "%w", err) // the live server is untouched
	case r.journal.At(state.StepStop, state.StepSwap, state.StepStart), errors.Is(err, errNotPromoted):
		return r.revert(err)
	}

	// A server that was promoted meanwhile is not expected to replicate.
	if obs := r.opts.Server.Observe(context.WithoutCancel(ctx)); obs.Writable() {
		return fmt.Errorf("%w: it is writable: %w", errInUse, err)
	}
	return err
}

// runSteps runs steps in order, until one fails or a row repair makes the rest unnecessary.
func (r *Rebuild) runSteps(ctx context.Context, steps job) error {
	for _, s := range steps {
		if r.repaired {
			return nil
		}
		if s.needed != nil && !s.needed(r) {
			continue
		}
		if err := r.runWatchedStep(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// runWatchedStep runs step s, and cancels it if something that this step depends on goes wrong. The steps up to and
// including the transfer of the clone (stage) depend on the cluster's rebuild lease. The later steps before the swap do
// not. Some steps are also cancelled if the primary changes, or if the donor turns out to have wrong rows.
func (r *Rebuild) runWatchedStep(ctx context.Context, s step) error {
	switch s.name {
	case state.StepPreflight, state.StepRepair, state.StepQuarantine, state.StepWipe, state.StepStage, state.StepFence:
		var stop func()
		ctx, stop = r.cancelOnLeaseLoss(ctx)
		defer stop()
	}

	switch s.name {
	case state.StepQuarantine:
		var stop func()
		ctx, stop = r.cancelOnPrimaryChange(ctx)
		defer stop()
	case state.StepStage, state.StepPrepare, state.StepChown, state.StepUpgrade, state.StepReplay, state.StepTestStart:
		var stop func()
		ctx, stop = r.cancelOnFatalRoleChange(ctx)
		defer stop()
	}

	switch s.name {
	case state.StepStage, state.StepPrepare, state.StepChown, state.StepTestStart:
		var stop func()
		ctx, stop = r.cancelOnDonorRepair(ctx)
		defer stop()
	}

	if err := context.Cause(ctx); err != nil {
		return err
	}
	if s.name == state.StepStage {
		sinceAtStart := r.primarySince()
		return r.blameRoleChange(ctx, sinceAtStart, r.runStep(ctx, s))
	}
	return r.runStep(ctx, s)
}

// cancelOnLeaseLoss returns a child of ctx that is cancelled when the lease ends.
func (r *Rebuild) cancelOnLeaseLoss(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	leaseCtx := r.lease.Context()
	unregister := context.AfterFunc(leaseCtx, func() { cancel(context.Cause(leaseCtx)) })
	return ctx, func() {
		unregister()
		cancel(nil)
	}
}

// runStep runs a step under its deadline, and writes the journal before and after it.
func (r *Rebuild) runStep(ctx context.Context, s step) error {
	ctx, stop := r.limitStep(ctx, s)
	defer stop()

	started := time.Now()
	err := r.updateJournal(func(j *journal.Journal) {
		j.Step = s.name
		j.Done = false
		j.Untouched = s.name == state.StepStop
	})
	if err != nil {
		return err
	}
	r.log.Info("step started", "step", s.name)
	r.opts.Failpoint(string(s.name) + ".begin")

	err = s.run(r, ctx)
	elapsed := time.Since(started)
	err = withCancelCause(ctx, err)

	journalErr := r.updateJournal(func(j *journal.Journal) {
		j.Done = err == nil
		j.Record.Steps = append(j.Record.Steps, model.StepTime{Name: s.name, Seconds: elapsed.Seconds()})
	})
	r.opts.OnStep(s.name, elapsed)
	if err != nil {
		return err
	}
	if journalErr != nil {
		return journalErr
	}

	r.log.Info("step done", "step", s.name, "seconds", elapsed.Seconds())
	r.opts.Failpoint(string(s.name) + ".end")
	return nil
}

// withCancelCause adds to a step's error the reason why its context ended, if it did.
func withCancelCause(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	switch {
	case err == nil, cause == nil:
		return err
	case errors.Is(cause, errCancelled):
		return cause // err is only a consequence of the cancellation
	case errors.Is(err, cause):
		return err
	}
	return fmt.Errorf("%w (%w)", cause, err)
}
