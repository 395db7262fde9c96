package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/retry"
	"resilver/healing/statedir"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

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
		r.log.Error("journal not written", "error", err)
	}
	r.proves()
	r.o.Failpoint("settle.begin")
	// What cannot be removed now, as on a disk that has died, must not keep the
	// lease: it is tried once before the release, and for as long as it takes
	// after it.
	before := r.tidyOnce
	if r.j.Record.Drill() {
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
			r.log.Error("not settled yet", "error", err)
			if retry.Wait(r.life, backPause) != nil {
				return false
			}
		}
	}
	r.o.Failpoint("settle.end")
	r.o.Stepped(state.StepSettle, time.Since(began))
	return true
}

// proves notes that a copy has worked here, on this series of servers.
func (r *Rebuild) proves() {
	rec := r.j.Record
	done := (rec.Outcome == watchdog.Passed || rec.Outcome == watchdog.Healed) && !rec.Rollback()
	if done && slices.ContainsFunc(rec.Steps, func(s watchdog.StepTime) bool { return s.Name == state.StepRehearse }) {
		r.o.Prove(rec.ID)
	}
}

// tidyOnce is a first try, which may fail.
func (r *Rebuild) tidyOnce(ctx context.Context) error {
	if err := r.tidy(ctx); err != nil {
		r.log.Warn("not tidied up yet", "error", err)
	}
	return nil
}

// quietOnce is a first try to end what still works for the copy.
func (r *Rebuild) quietOnce(context.Context) error {
	if err := r.quiet(); err != nil {
		r.log.Warn("not at rest yet", "error", err)
	}
	return nil
}

// settleAttempt bounds one try of a part of settle.
const settleAttempt = 20 * time.Second

// release ends the lease with the record. One that has ended already,
// because it expired or an operator said ack, is not needed any more.
func (r *Rebuild) release(ctx context.Context) (err error) {
	waits := r.j.Record.CopyWaits
	if waits { // not for the group: who comes back to the copy tells it
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, tellPatience)
		defer cancel()
	}
	if r.lease != nil {
		err = r.lease.Release(ctx, r.j.Record)
	} else {
		err = r.o.Leases.Conclude(ctx, r.j.Token, r.j.Record)
	}
	if errors.Is(err, watchdog.ErrLeaseLost) || errors.Is(err, watchdog.ErrTokenStale) || waits {
		return nil
	}
	if err != nil {
		return fmt.Errorf("release the lease: %w", err)
	}
	return nil
}

// forget removes the journal, and what it kept apart; that of a copy which waits is its label.
func (r *Rebuild) forget(context.Context) error {
	if r.j.Record.CopyWaits {
		if err := r.note(func(*journal.Journal) {}); err != nil { // it may not have been written when the job ended
			return err
		}
		return journal.Rest(r.o.StateDir)
	}
	bare, err := mysqld.ForgetWiped(r.o.StateDir)
	if err == nil && !bare {
		err = statedir.Remove(mysqld.PasswordPath(r.o.StateDir))
	}
	if err != nil {
		return err
	}
	return journal.Remove(r.o.StateDir)
}
