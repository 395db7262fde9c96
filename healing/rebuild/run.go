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

// Run goes through the steps and records how it ended; false where that is left
// to the next process.
func (r *Rebuild) Run() (ended bool) {
	defer r.lookOut()()
	if r.left != "" {
		return r.resume()
	}
	err := r.copying()
	if err == nil && r.mode().live() && !r.repaired {
		err = r.forward(r.mode().critical)
	}
	for r.cutWhileClosed(err) {
		if err = r.waitAgain(err); err == nil {
			err = r.forward(r.mode().critical)
		}
	}
	return r.finish(err)
}

// copying goes through the steps that can be given up. A copy that its method
// could not prepare is followed by another method's.
func (r *Rebuild) copying() error {
	m, ctx := r.mode(), r.ctx
	if !m.live() {
		var end func()
		ctx, end = r.givingWay(ctx)
		defer end()
	}
	err := r.steps(ctx, m.copying)
	if errors.Is(err, errCopies) && ctx.Err() == nil {
		if err = r.copies(err); err == nil {
			m = r.mode()
			err = r.steps(ctx, m.copying)
		}
	}
	if err != nil && r.j.At(state.StepWipe) && !r.j.Done {
		return r.unwipe(err)
	}
	for errors.Is(err, errUnprepared) && ctx.Err() == nil && r.otherMethod(ctx) {
		r.log.Warn("method failed", "error", err)
		err = r.steps(ctx, from(m.copying, state.StepStage))
	}
	return err
}

// forward runs critical steps. What fails while the replica is away leads
// back to the old server; what fails later leaves the new one, which has the
// better data, closed to clients. Where the machine goes down it is left as it
// is, to the journal.
func (r *Rebuild) forward(todo []step) error {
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
func (r *Rebuild) steps(ctx context.Context, todo []step) error {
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
	if err := r.note(func(j *journal.Journal) { j.Step, j.Done, j.Waits = s.name, false, s.name == state.StepStop }); err != nil {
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
