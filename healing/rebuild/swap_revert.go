package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// The way back is tried until it succeeds: a server that resilver has closed,
// held, marked or ended is never left like that.
const (
	recoveryRetryInterval = 2 * time.Second
	revertTimeout         = 5 * time.Minute
	serverPollInterval    = 200 * time.Millisecond
)

// revert puts the old server into service again, as open as it was: where the
// directories have been exchanged the new server is ended and they are
// exchanged back; where the old one was never ended it is only opened. It
// gives up only with the process, and then the journal leads the next one.
func (r *Rebuild) revert(why error) error {
	r.log.Error("rolling back to the old datadir", "step", r.journal.Step, "reason", why)
	outcome := errRolledBack
	switch {
	case r.journal.At(state.StepStop, state.StepWipe):
		outcome = errCancelled
	case r.journal.Wiped:
		outcome = errNoData
	case r.journal.RollbackID != "":
		outcome = errRollbackReverted
	}
	life, end := r.untilHostShutdown()
	defer end()
	for {
		ctx, cancel := context.WithTimeout(life, revertTimeout)
		err := r.revertOnce(ctx)
		if err == nil {
			err = r.updateJournal(func(j *journal.Journal) {
				if !j.Wiped {
					j.EndDowntime()
				}
			})
		}
		if errors.Is(err, errInUse) {
			// It runs, and is not ended any more: nothing must hold it down.
			err = errors.Join(err, r.opts.Service.Start(ctx))
		}
		cancel()
		if err == nil && errors.Is(why, outcome) {
			return why
		}
		if err == nil && (errors.Is(outcome, errCancelled) || errors.Is(outcome, errRolledBack)) {
			return outcomeError{outcome, why}
		}
		if err == nil {
			return fmt.Errorf("%w: %w", outcome, why)
		}
		if errors.Is(err, errInUse) {
			return fmt.Errorf("%w; %w", err, why)
		}
		r.log.Error("rollback to the old datadir failed; will retry", "error", err)
		if retry.Wait(r.processCtx, recoveryRetryInterval) != nil {
			return fmt.Errorf("%w: %w", ErrStopping, why)
		}
	}
}

// revertOnce goes all the way; each part finds out by itself what is left to do.
func (r *Rebuild) revertOnce(ctx context.Context) error {
	if err := r.updateJournal(func(j *journal.Journal) { j.Reverting = true }); err != nil {
		return err
	}
	if r.writeBlock != nil {
		r.writeBlock.Release()
		r.writeBlock = nil
	}
	if err := r.locks.Release(); err != nil {
		return err
	}
	moved, err := r.journal.Swap().Begun()
	if moved {
		err = r.killNewServer(ctx)
	}
	if err == nil {
		err = r.journaledSwap().Revert()
	}
	if err == nil {
		err = r.locks.ReleaseIn(r.journal.Swap().DataHomeDir())
	}
	if err != nil {
		return err
	}
	if r.journal.Wiped {
		return datadir.MarkNoStart(r.journal.Live.Path, "the datadir has no data") // and nothing is started
	}
	marked, _, err := datadir.MarkedNoStart(r.journal.Live.Path)
	if err != nil {
		return err
	}
	if err := datadir.UnmarkNoStart(r.journal.Live.Path); err != nil {
		return err
	}
	if r.journal.Dead {
		return r.releaseDeadServer(ctx)
	}
	if !moved && r.journal.PreviousAccess == nil {
		r.startIfGuardRefused(ctx, marked || r.recovery != "")
		return nil // what was not closed need not be opened, nor waited for
	}
	if err := r.awaitOldServer(ctx); err != nil {
		return err
	}
	if r.journal.PreviousAccess == nil {
		return nil
	}
	if err := r.opts.Server.RestoreAccess(ctx, *r.journal.PreviousAccess); err != nil {
		return err
	}
	r.restoreReadOnly(ctx)
	return nil
}

// restoreReadOnly closes an old server again that only a statement had closed, as a former
// primary, and that has started by its option files. One that a statement has opened since
// then stays open.
// Where its manager cannot start it closed, it takes writes from its start until this is done.
func (r *Rebuild) restoreReadOnly(ctx context.Context) {
	const precision = 2 * time.Second // of what a server says of its start
	was, now := r.journal.PreviousAccess, r.opts.Server.Observe(ctx)
	opener := was.ReadOnly && !now.ReadOnly || was.SuperReadOnly && !now.SuperReadOnly
	if !now.Reachable || !opener || now.StartedAt.Before(r.journal.OfflineSince.Add(-precision)) {
		return
	}
	if err := r.opts.Server.SetReadOnly(ctx, false); err != nil {
		r.log.Warn("cannot restore the old server's read-only settings; it may accept writes that it rejected before", "error", err)
	}
}

// startIfGuardRefused starts a server that the start guard may have refused: one that
// died, or whose machine did, while the rebuild was in stop. It is tried once:
// an operator who stops a server wants it down, and one that is frozen or has locked
// resilver's account is none that resilver has closed. Where the manager cannot
// tell who stopped it, it must have run when the guard was put on.
func (r *Rebuild) startIfGuardRefused(ctx context.Context, ran bool) {
	if !r.opts.DetectsOperator() && !ran {
		return
	}
	status, err := r.opts.Service.Status(ctx)
	if err == nil && status.Running && !status.StartInhibited {
		return
	}
	why := ""
	if err == nil {
		why, err = r.opts.OperatorActivity(ctx)
	}
	if err == nil && why == "" {
		err = r.opts.Service.Start(ctx)
	}
	if err != nil || why != "" {
		r.log.Warn("leaving mysqld in its current state", "reason", why, "error", err)
	}
}

// killNewServer ends the new server, which has never been used, and locks all data.
func (r *Rebuild) killNewServer(ctx context.Context) error {
	if obs := r.opts.Server.Observe(ctx); obs.Reachable {
		if err := r.checkNotInUse(obs); err != nil {
			return err
		}
	}
	if err := r.opts.Service.InhibitStart(ctx); err != nil {
		return err
	}
	p, err := r.findNewProcess(ctx)
	if err != nil {
		return err
	}
	if p != nil {
		defer p.Close()
		if err := r.opts.Service.Stop(ctx, p, service.Kill); err != nil {
			return err
		}
	}
	return r.lockDatadirs() // no server boots on either of them now, whatever its manager does
}

// findNewProcess finds the new server, nil where none runs. One that hangs in its
// boot has no socket yet: then the lock on its data must be held by the very
// process that the manager started.
func (r *Rebuild) findNewProcess(ctx context.Context) (*service.Process, error) {
	p, err := r.opts.Machine.Find(ctx, service.ProcessLocator{Datadir: r.journal.Live.Path, Home: r.journal.Swap().DataHomeDir(), Socket: r.opts.Socket, PIDFile: r.journal.PIDFile})
	if err == nil {
		return p, nil
	}
	status, asked := r.opts.Service.Status(ctx)
	switch {
	case asked != nil:
		return nil, errors.Join(err, asked)
	case !status.Running && errors.Is(err, service.ErrNotRunning):
		return nil, nil
	case status.PID == 0:
		return nil, err
	}
	return r.opts.Machine.FindBooting(status.PID, r.journal.Live.Path, r.journal.Swap().DataHomeDir())
}

// checkNotInUse says that the new server is still as this rebuild started it: closed
// to writers, and without a source or with the one that it was given.
func (r *Rebuild) checkNotInUse(obs state.Observation) error {
	if obs.Writable() {
		return fmt.Errorf("%w: it is writable", errInUse)
	}
	if err := r.checkSourceUnchanged(obs); err != nil {
		return err
	}
	if len(obs.Attached) > 0 && !r.overridden("no-replicas-attached") {
		return fmt.Errorf("%w: %d replicas are connected to it", errInUse, len(obs.Attached))
	}
	return nil
}

// awaitOldServer has the old server started until it answers. Start lifts a hold,
// and does nothing where the server runs. One that dies each time is left to
// its manager, like one that was dead before.
func (r *Rebuild) awaitOldServer(ctx context.Context) error {
	deaths, begun := 0, false
	for {
		if status, err := r.opts.Service.Status(ctx); err == nil && begun && !status.Running {
			deaths++
		}
		if deaths >= maxStartCrashes {
			r.log.Error("mysqld no longer starts on the old datadir; leaving it to the service manager", "deaths", deaths)
			return r.updateJournal(func(j *journal.Journal) { j.Dead = true })
		}
		started := r.opts.Service.Start(ctx)
		begun = started == nil
		obs := r.opts.Server.Observe(ctx)
		if obs.Reachable && started == nil {
			return nil
		}
		if _, err := r.opts.Service.Status(ctx); obs.Reachable && err != nil {
			// A manager that is gone ends nothing and starts nothing. The
			// server serves, which is all that is wanted.
			r.log.Error("the service manager is unreachable, but mysqld is running on the old datadir", "error", err)
			return nil
		}
		if retry.Wait(ctx, serverPollInterval) != nil {
			return errors.Join(started, fmt.Errorf("the old server is unreachable: %s", obs.Err))
		}
	}
}
