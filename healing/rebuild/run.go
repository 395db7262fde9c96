package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/journal"
	"resilver/healing/retry"
	"resilver/watchdog"
	"resilver/watchdog/state"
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
	// makeCopy can be given up at any moment; the live server serves meanwhile.
	makeCopy = job{
		{state.StepPreflight, 3 * time.Minute, (*Rebuild).preflight},
		{state.StepQuarantine, 10 * time.Minute, (*Rebuild).makeRoomAndSave},
		{state.StepStage, 0, (*Rebuild).stage},
		{state.StepPrepare, time.Hour, (*Rebuild).prepare},
		{state.StepOwn, 30 * time.Minute, (*Rebuild).own},
		{state.StepRehearse, 30 * time.Minute, (*Rebuild).rehearse},
	}
	// putInPlace goes forward, or back as a whole. It does not end with the process, but for
	// verify: in each of the other steps the replica is away, and they are short.
	putInPlace = job{
		{state.StepStop, 30 * time.Minute, (*Rebuild).stop},
		{state.StepSwap, 0, (*Rebuild).swap},
		{state.StepStart, 10 * time.Minute, (*Rebuild).start},
		{state.StepAttach, 10 * time.Minute, (*Rebuild).attach},
		{state.StepVerify, 0, (*Rebuild).verify},
	}
	// takeBack has the live server undo what only it has done, and follow the primary.
	takeBack = append(job{{state.StepRewind, time.Hour, (*Rebuild).rewind}}, putInPlace.from(state.StepAttach)...)
)

// jobs are those of what was asked for: the first can be given up, the second is done to the live
// server.
func (r *Rebuild) jobs() (first, then job) {
	switch rec := &r.j.Record; {
	case rec.Trigger == state.TriggerBackup:
		return append(makeCopy.with(state.StepQuarantine, (*Rebuild).makeRoomForBackup), step{state.StepKeep, 24 * time.Hour, (*Rebuild).keep}), nil
	case rec.Drill():
		return makeCopy.with(state.StepQuarantine, (*Rebuild).makeRoom), nil // what the live server has stays where it is
	case rec.Rollback(): // the old data have their own source
		return makeCopy.before(state.StepQuarantine).with(state.StepPreflight, (*Rebuild).preflightBack),
			putInPlace.before(state.StepAttach).with(state.StepStart, (*Rebuild).startOld)
	case r.j.Rewind != nil:
		return makeCopy.before(state.StepStage).with(state.StepQuarantine, (*Rebuild).archiveBeforeRewind), takeBack
	case r.j.Wiping():
		return makeCopy.insert(state.StepStage, step{state.StepWipe, 10 * time.Minute, (*Rebuild).wipe}), putInPlace
	case r.repairs:
		return makeCopy.insert(state.StepQuarantine, step{state.StepRepair, 0, (*Rebuild).repair}), putInPlace
	}
	return makeCopy, putInPlace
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
	defer r.lookOut()()
	if r.left != "" {
		return r.resume()
	}
	var err error
	if !r.tookUp {
		if err = r.copying(); err == nil && r.j.Finished() { // the next job goes by the label alone, as after a wait
			err, r.inHand = r.quiet(), inHand{}
		}
	}
	if _, then := r.jobs(); err == nil && then != nil && !r.repaired {
		err = r.forward(then)
	}
	return r.finish(err)
}

// copying goes through the steps that can be given up. A copy that its method
// could not prepare is followed by another method's.
func (r *Rebuild) copying() error {
	ctx := r.ctx
	if r.j.Record.Drill() {
		var end func()
		ctx, end = r.givingWay(ctx)
		defer end()
	}
	todo, _ := r.jobs()
	err := r.steps(ctx, todo)
	if errors.Is(err, errCopies) && ctx.Err() == nil {
		if err = r.copies(err); err == nil {
			todo, _ = r.jobs()
			err = r.steps(ctx, todo)
		}
	}
	if err != nil && r.j.At(state.StepWipe) && !r.j.Done {
		return r.unwipe(err)
	}
	for errors.Is(err, errUnprepared) && ctx.Err() == nil && r.otherMethod(ctx) {
		r.log.Warn("method failed", "error", err)
		err = r.steps(ctx, todo.from(state.StepStage))
	}
	return err
}

// forward runs critical steps. What fails while the replica is away leads
// back to the old server; what fails later leaves the new one, which has the
// better data, closed to clients. Where the machine goes down it is left as it
// is, to the journal.
func (r *Rebuild) forward(todo job) error {
	ctx, end := r.outliving()
	err := r.steps(ctx, todo)
	end()
	for err != nil && r.goingDown() {
		if retry.Wait(r.life, downPace) != nil { // it may yet stay
			return fmt.Errorf("%w: the machine goes down: %w", ErrStopping, err)
		}
	}
	switch {
	case err == nil, errors.Is(err, errTaken):
		return err
	case !r.past && errors.Is(err, errCancelled):
		return err
	case !r.past:
		return endf(errCancelled, "%w", err) // nothing was closed yet
	case r.j.At(state.StepStop, state.StepSwap, state.StepStart):
		return r.back(err)
	}
	// What keeps a new primary from attaching, or from replicating, is no fault.
	if obs := r.o.Server.Observe(context.WithoutCancel(ctx)); obs.Writable() {
		return fmt.Errorf("%w: it is writable: %w", errTaken, err)
	}
	return err
}

// steps runs each in turn, for as long as anything is left to do; the journal is written
// before and after.
func (r *Rebuild) steps(ctx context.Context, todo job) error {
	for _, s := range todo {
		if r.repaired {
			return nil
		}
		if err := r.held(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return nil
}

// held runs a step for as long as the lease lasts, where it needs one: what
// follows the copy does not.
func (r *Rebuild) held(ctx context.Context, s step) error {
	if slices.Contains([]state.Step{state.StepPreflight, state.StepRepair, state.StepQuarantine, state.StepWipe, state.StepStage}, s.name) {
		var end func()
		ctx, end = r.underLease(ctx)
		defer end()
	}
	if slices.Contains([]state.Step{state.StepQuarantine, state.StepStage, state.StepPrepare, state.StepOwn, state.StepRehearse}, s.name) {
		var end func()
		ctx, end = r.underPrimary(ctx)
		defer end()
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	return r.step(ctx, s)
}

// underLease ends with the lease, too.
func (r *Rebuild) underLease(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	lease := r.lease.Context()
	stop := context.AfterFunc(lease, func() { cancel(context.Cause(lease)) })
	return ctx, func() { stop(); cancel(nil) }
}

func (r *Rebuild) step(ctx context.Context, s step) error {
	deadline := s.deadline
	if d := r.o.Deadlines[s.name]; d > 0 {
		deadline = d
	}
	if deadline > 0 {
		var end func()
		ctx, end = r.clock.start(ctx, deadline)
		defer end()
	}
	began := time.Now()
	if err := r.note(func(j *journal.Journal) { j.Step, j.Done, j.Untouched = s.name, false, s.name == state.StepStop }); err != nil {
		return err
	}
	r.log.Info("step begins", "step", s.name)
	r.o.Failpoint(string(s.name) + ".begin")
	err := s.run(r, ctx)
	took := time.Since(began)
	if cause := context.Cause(ctx); err != nil && cause != nil {
		if errors.Is(cause, errCancelled) { // what broke off by it is no news
			err = cause
		} else if !errors.Is(err, cause) {
			err = fmt.Errorf("%w (%w)", cause, err)
		}
	}
	note := r.note(func(j *journal.Journal) {
		j.Done = err == nil
		j.Record.Steps = append(j.Record.Steps, watchdog.StepTime{Name: s.name, Seconds: took.Seconds()})
	})
	r.o.Stepped(s.name, took)
	if err == nil {
		err = note
	}
	if err == nil {
		r.log.Info("step done", "step", s.name, "seconds", took.Seconds())
		r.o.Failpoint(string(s.name) + ".end")
	}
	return err
}
