package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// step is one step of a job, with its deadline; 0: it has a rule of progress
// of its own. `rebuild.deadlines` changes those of the twelve.
type step struct {
	name     state.Step
	deadline time.Duration
	run      func(*Rebuild, context.Context) error
}

// job is steps that follow each other.
type job []step

// The three jobs. Each is followed by settle.
var (
	// copyJob can be given up at any moment; the live server serves meanwhile.
	copyJob = job{
		{state.StepPreflight, 3 * time.Minute, (*Rebuild).preflight},
		{state.StepQuarantine, 10 * time.Minute, (*Rebuild).prepareStagingAndSave},
		{state.StepStage, 0, (*Rebuild).stage},
		{state.StepPrepare, time.Hour, (*Rebuild).prepare},
		{state.StepChown, 30 * time.Minute, (*Rebuild).applyOwnership},
		{state.StepTestStart, 30 * time.Minute, (*Rebuild).testStart},
	}
	// swapJob goes forward, or back as a whole. It does not end with the process, but for
	// verify: in each of the other steps the replica is away, and they are short.
	swapJob = job{
		{state.StepStop, 30 * time.Minute, (*Rebuild).stop},
		{state.StepSwap, 0, (*Rebuild).swap},
		{state.StepStart, 10 * time.Minute, (*Rebuild).start},
		{state.StepAttach, 10 * time.Minute, (*Rebuild).attach},
		{state.StepVerify, 0, (*Rebuild).verify},
	}
	// flashbackJob has the live server undo what only it has done, and follow the primary.
	flashbackJob = append(job{{state.StepRewind, time.Hour, (*Rebuild).flashback}}, swapJob.from(state.StepAttach)...)
)

// jobs are those of what was asked for: the first can be given up, the second is done to the live
// server.
func (r *Rebuild) jobs() (first, then job) {
	switch rec := &r.journal.Record; {
	case rec.Trigger == state.TriggerBackup:
		return append(copyJob.with(state.StepQuarantine, (*Rebuild).prepareStagingForBackup), step{state.StepKeep, 24 * time.Hour, (*Rebuild).saveBackup}), nil
	case rec.IsDrill():
		return copyJob.with(state.StepQuarantine, (*Rebuild).prepareStaging), nil // what the live server has stays where it is
	case rec.IsRollback(): // the old data have their own source
		return copyJob.before(state.StepQuarantine).with(state.StepPreflight, (*Rebuild).preflightRollback),
			swapJob.before(state.StepAttach).with(state.StepStart, (*Rebuild).startRolledBack)
	case r.journal.Flashback != nil:
		return copyJob.before(state.StepStage).with(state.StepQuarantine, (*Rebuild).archiveBeforeFlashback), flashbackJob
	case r.journal.Wiping():
		return copyJob.insert(state.StepStage, step{state.StepWipe, 10 * time.Minute, (*Rebuild).wipe}), swapJob
	case r.repairFirst:
		return copyJob.insert(state.StepQuarantine, step{state.StepRepair, 0, (*Rebuild).repair}), swapJob
	}
	return copyJob, swapJob
}

func (j job) index(name state.Step) int {
	return slices.IndexFunc(j, func(s step) bool { return s.name == name })
}

func (j job) from(name state.Step) job { return j[j.index(name):] }

func (j job) before(name state.Step) job { return j[:j.index(name)] }

// with has a step do something else.
func (j job) with(name state.Step, run func(*Rebuild, context.Context) error) job {
	j = slices.Clone(j)
	j[j.index(name)].run = run
	return j
}

func (j job) insert(before state.Step, s step) job {
	return slices.Insert(slices.Clone(j), j.index(before), s)
}

// Run goes through the jobs and records how they ended; false where that is left
// to the next process.
func (r *Rebuild) Run() (ended bool) {
	defer r.watchForPartition()()
	if r.recovery != "" {
		return r.resume()
	}
	var err error
	if !r.resumedPending {
		if err = r.runCopyJob(); err == nil && r.journal.Finished() { // the next job goes by the label alone, as after a wait
			err, r.jobState = r.releaseResources(), jobState{}
		}
	}
	if _, then := r.jobs(); err == nil && then != nil && !r.repaired {
		err = r.runSwapJob(then)
	}
	return r.finish(err)
}

// runCopyJob goes through the steps that can be given up. A copy that its method
// could not prepare is followed by another method's.
func (r *Rebuild) runCopyJob() error {
	ctx := r.ctx
	if r.journal.Record.IsDrill() {
		var end func()
		ctx, end = r.cancelOnDrillBlocker(ctx)
		defer end()
	}
	todo, _ := r.jobs()
	err := r.runSteps(ctx, todo)
	if errors.Is(err, errNeedsCopy) && ctx.Err() == nil {
		if err = r.fallBackToCopy(err); err == nil {
			todo, _ = r.jobs()
			err = r.runSteps(ctx, todo)
		}
	}
	if err != nil && r.journal.At(state.StepWipe) && !r.journal.Done {
		return r.recoverWipe(err)
	}
	for errors.Is(err, errPrepareFailed) && ctx.Err() == nil && r.switchToNextMethod(ctx) {
		r.log.Warn("clone method failed", "error", err)
		err = r.runSteps(ctx, todo.from(state.StepStage))
	}
	return err
}

// runSwapJob runs critical steps. What fails while the replica is away leads
// back to the old server; what fails later leaves the new one, which has the
// better data, closed to clients. Where the machine goes down it is left as it
// is, to the journal.
func (r *Rebuild) runSwapJob(todo job) error {
	ctx, end := r.untilHostShutdown()
	err := r.runSteps(ctx, todo)
	end()
	for err != nil && r.hostShuttingDown() {
		if retry.Wait(r.processCtx, shutdownPollInterval) != nil { // it may yet stay
			return fmt.Errorf("%w: the host is shutting down: %w", ErrStopping, err)
		}
	}
	switch {
	case err == nil, errors.Is(err, errInUse):
		return err
	case !r.committed && errors.Is(err, errCancelled):
		return err
	case !r.committed:
		return outcomef(errCancelled, "%w", err) // nothing was closed yet
	case r.journal.At(state.StepStop, state.StepSwap, state.StepStart):
		return r.revert(err)
	}
	// What keeps a new primary from attaching, or from replicating, is no fault.
	if obs := r.opts.Server.Observe(context.WithoutCancel(ctx)); obs.Writable() {
		return fmt.Errorf("%w: it is writable: %w", errInUse, err)
	}
	return err
}

// runSteps runs each in turn, for as long as anything is left to do; the journal is written
// before and after.
func (r *Rebuild) runSteps(ctx context.Context, todo job) error {
	for _, s := range todo {
		if r.repaired {
			return nil
		}
		if err := r.runWatchedStep(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// runWatchedStep runs a step for as long as the lease lasts, where it needs one: what
// follows the copy does not.
func (r *Rebuild) runWatchedStep(ctx context.Context, s step) error {
	if slices.Contains([]state.Step{state.StepPreflight, state.StepRepair, state.StepQuarantine, state.StepWipe, state.StepStage}, s.name) {
		var end func()
		ctx, end = r.cancelOnLeaseLoss(ctx)
		defer end()
	}
	if slices.Contains([]state.Step{state.StepQuarantine, state.StepStage, state.StepPrepare, state.StepChown, state.StepTestStart}, s.name) {
		var end func()
		ctx, end = r.cancelOnPrimaryChange(ctx)
		defer end()
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return r.runStep(ctx, s)
}

// cancelOnLeaseLoss ends with the lease, too.
func (r *Rebuild) cancelOnLeaseLoss(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	lease := r.lease.Context()
	stop := context.AfterFunc(lease, func() { cancel(context.Cause(lease)) })
	return ctx, func() { stop(); cancel(nil) }
}

func (r *Rebuild) runStep(ctx context.Context, s step) error {
	deadline := s.deadline
	if d := r.opts.Deadlines[s.name]; d > 0 {
		deadline = d
	}
	if deadline > 0 {
		var end func()
		ctx, end = r.deadline.start(ctx, deadline)
		defer end()
	}
	began := time.Now()
	if err := r.updateJournal(func(j *journal.Journal) { j.Step, j.Done, j.Untouched = s.name, false, s.name == state.StepStop }); err != nil {
		return err
	}
	r.log.Info("step started", "step", s.name)
	r.opts.Failpoint(string(s.name) + ".begin")
	err := s.run(r, ctx)
	took := time.Since(began)
	if cause := context.Cause(ctx); err != nil && cause != nil {
		if errors.Is(cause, errCancelled) { // what broke off by it is no news
			err = cause
		} else if !errors.Is(err, cause) {
			err = fmt.Errorf("%w (%w)", cause, err)
		}
	}
	note := r.updateJournal(func(j *journal.Journal) {
		j.Done = err == nil
		j.Record.Steps = append(j.Record.Steps, model.StepTime{Name: s.name, Seconds: took.Seconds()})
	})
	r.opts.OnStep(s.name, took)
	if err == nil {
		err = note
	}
	if err == nil {
		r.log.Info("step done", "step", s.name, "seconds", took.Seconds())
		r.opts.Failpoint(string(s.name) + ".end")
	}
	return err
}

// pausableDeadline is a step's deadline, which may stand still for a while: for what ends
// by a rule of progress of its own.
type pausableDeadline struct {
	timer        *time.Timer // nil: the step has no deadline
	runningSince time.Time
	remaining    time.Duration // when it began to run last
	pauses       int           // by so many
}

// errTimedOut is the end of a step whose clock has run out.
var errTimedOut = errors.New("timed out after")

// start returns a context that ends when the clock has run for so long.
func (c *pausableDeadline) start(ctx context.Context, limit time.Duration) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	c.runningSince, c.remaining = time.Now(), limit
	c.timer = time.AfterFunc(limit, func() { cancel(fmt.Errorf("%w %s", errTimedOut, limit)) })
	return ctx, func() { c.timer.Stop(); c.timer = nil; cancel(nil) }
}

func (c *pausableDeadline) pause() {
	if c.pauses++; c.pauses > 1 || c.timer == nil {
		return
	}
	c.timer.Stop()
	c.remaining -= time.Since(c.runningSince)
}

// resume lets it run for what was left, once all have resumed it.
func (c *pausableDeadline) resume() {
	if c.pauses--; c.pauses > 0 || c.timer == nil {
		return
	}
	c.runningSince = time.Now()
	c.timer.Reset(max(c.remaining, 0))
}

// LoadInterrupted is what an earlier process of this sidecar left, nil for nothing: a copy that is not finished
// is thrown away, in stop the closing is undone unless the server had been ended with every check
// passed, and from there on the rebuild goes forward.
func LoadInterrupted(o *Options, s *preflight.Checker) (*Rebuild, error) {
	j, err := journal.Load(o.StateDir)
	if err != nil || j == nil {
		return nil, err
	}
	if j.Record.Node != o.Node {
		return nil, fmt.Errorf("the journal in %s belongs to node %s, not %s: check whether state_dir came from another host", o.StateDir, j.Record.Node, o.Node)
	}
	if j.RefreshDeviceNumbers() {
		if err := j.Save(o.StateDir, time.Now()); err != nil {
			return nil, err
		}
	}
	j.Manual = j.Manual || j.Record.Trigger == state.TriggerManual || j.Record.IsRollback() // earlier releases did not note it
	next := j.RecoveryAction()
	r := &Rebuild{opts: o, checker: s, journal: *j, recovery: next, bytesCopied: j.Record.Bytes}
	// Set before it is found: an operator would be told that it is given up.
	r.committed = next != journal.DropCopy && next != journal.AwaitCopy
	return r, nil
}

func (r *Rebuild) resume() (ended bool) {
	r.log.Info("rebuild resumed", "step", r.journal.Step, "done", r.journal.Done, "next", r.recovery)
	switch {
	case r.recovery == journal.Finalize && r.journal.Record.CopyPending: // it stays as it is, wherever that may be by now
		r.staging, _ = r.journal.StagingArea()
		return r.settle()
	case !r.awaitStagingArea():
		return false
	case r.recovery == journal.Finalize:
		return r.settle()
	}
	return r.finish(r.recoverJob())
}

// awaitStagingArea lays the directories out again; where that cannot be done now, it
// is tried again, because the replica may be away.
func (r *Rebuild) awaitStagingArea() bool {
	for r.journal.Live.Path != "" {
		place, err := r.journal.StagingArea()
		if err == nil {
			r.staging = place
			return true
		}
		r.log.Error("rebuild cannot be resumed yet", "error", err)
		if retry.Wait(r.processCtx, recoveryRetryInterval) != nil {
			return false
		}
	}
	return true
}

// recoverJob finishes, or undoes, what stands between stop and verify. The swap is
// finished before anything is asked of the cluster: the replica is away.
func (r *Rebuild) recoverJob() error {
	died := fmt.Errorf("%s: %w", r.journal.Step, errSidecarDied)
	switch {
	case r.journal.At(state.StepWipe) && !r.journal.Done:
		return r.recoverWipe(died)
	case r.recovery == journal.DropCopy:
		if r.journal.At(state.StepRepair) {
			r.restartApplier(r.processCtx)
		}
		return died
	case r.recovery == journal.Revert:
		return r.revert(errSidecarDied)
	case r.recovery == journal.FinishSwap && !(r.journal.At(state.StepSwap) && r.journal.Done):
		if err := r.lockDatadirs(); err != nil { // a server runs on one of them, past every guard
			return r.revert(fmt.Errorf("%w: %w", errSidecarDied, err))
		}
	}
	return r.runSwapJob(r.remainingSteps())
}

// remainingSteps are the steps still to be done: from the journalled one on, or after
// it where it was done.
func (r *Rebuild) remainingSteps() job {
	_, todo := r.jobs()
	if todo = todo.from(r.journal.Step); r.journal.Done {
		return todo[1:]
	}
	return todo
}

// retryWhileUnavailable tries again what fails only because the live server was slow, or away
// for a moment: one statement that did not end in time must not cost the copy,
// nor leave the new server closed.
func (r *Rebuild) retryWhileUnavailable(ctx context.Context, patience time.Duration, try func() error) error {
	deadline := time.Now().Add(patience)
	for {
		err := try()
		if !errors.Is(err, mysql.ErrStatementTimeout) && !errors.Is(err, mysql.ErrDown) || time.Now().After(deadline) {
			return err
		}
		if end := r.sleep(ctx, serverPollInterval); end != nil {
			return fmt.Errorf("%w: %w", end, err)
		}
	}
}

// observe looks at the live server, again for a while where it does not
// answer: one hiccup is not a change.
func (r *Rebuild) observe(ctx context.Context, patience time.Duration) (obs state.Observation) {
	_ = retry.Until(ctx, patience, serverPollInterval, func() (bool, error) {
		obs = r.opts.Server.Observe(ctx)
		return obs.Reachable, nil
	})
	return obs
}

// sleep waits in what ends with ctx and with the process.
func (r *Rebuild) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-r.processCtx.Done():
		return context.Cause(r.processCtx)
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// untilHostShutdown is the context of what goes on although the process was told to
// end, because the replica is away. It ends where the whole machine goes down:
// no server can be started there any more, and that is no fault of the copy.
// The journal leads on after the boot.
func (r *Rebuild) untilHostShutdown() (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(r.processCtx))
	var watch sync.WaitGroup
	watch.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-r.processCtx.Done():
		}
		for !r.hostShuttingDown() {
			if retry.Wait(ctx, shutdownPollInterval) != nil {
				return
			}
		}
		cancel(ErrStopping)
	})
	return ctx, func() { cancel(nil); watch.Wait() }
}

// shutdownPollInterval is how often a process that was told to end, and goes on, looks
// whether the machine goes down.
const shutdownPollInterval = time.Second

// managerTimeout bounds one question to mysqld's manager.
const managerTimeout = 10 * time.Second

// hostShuttingDown asks mysqld's manager, which is the machine's where it can tell.
func (r *Rebuild) hostShuttingDown() bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.processCtx), managerTimeout)
	defer cancel()
	_, err := r.opts.Service.Status(ctx)
	// A manager that is gone while this process ends, too, went down with it.
	return errors.Is(err, service.ErrHostShuttingDown) || err != nil && r.processCtx.Err() != nil
}
