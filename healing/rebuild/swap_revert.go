package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/replication"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	recoveryRetryInterval = 2 * time.Second // between attempts to resume, revert or finalize
	revertTimeout         = 5 * time.Minute // without progress, for one attempt to revert
)

// revert returns the old server to service with its previous access settings, and returns the error that the
// rebuild ends with. If the swap has begun, it kills the new server and exchanges the directories again.
//
// resilver must never abandon a server that it has taken offline, stopped or prevented from starting. revert
// therefore retries until the sidecar exits, and then the next process continues from the journal.
func (r *Rebuild) revert(cause error) error {
	r.log.Error("rolling back to the old datadir", "step", r.journal.Step, "reason", cause)
	outcome := r.revertOutcome()

	hostCtx, stop := r.untilHostShutdown()
	defer stop()
	for {
		ctx, cancel := r.limitWithoutProgress(hostCtx, revertTimeout)
		err := r.revertOnce(ctx)
		if err == nil {
			err = r.updateJournal(func(j *journal.Journal) {
				if !j.Wiped {
					j.EndDowntime()
				}
			})
		}
		if errors.Is(err, errInUse) {
			// The new server stays. Service.Start lifts any block that would prevent mysqld from restarting.
			err = errors.Join(err, r.opts.Service.Start(ctx))
		}
		cancel()

		if err == nil {
			return revertedError(outcome, cause)
		}
		if errors.Is(err, errInUse) {
			return fmt.Errorf("%w; %w", err, cause)
		}

		r.log.Error("rollback to the old datadir failed; will retry", "error", err)
		if retry.Wait(r.processCtx, recoveryRetryInterval) != nil {
			return fmt.Errorf("%w: %w", ErrStopping, cause)
		}
	}
}

// revertOutcome returns the sentinel error that classifies a reverted rebuild. A revert before the datadirs were
// swapped counts as a cancellation. After that, the error says what the node is left with: no data, the datadir that a
// rollback was to replace, or its old datadir.
func (r *Rebuild) revertOutcome() error {
	switch {
	case r.journal.At(state.StepStop, state.StepWipe):
		return errCancelled
	case r.journal.Wiped:
		return errNoData
	case r.journal.RollbackID != "":
		return errRollbackReverted
	}
	return errRolledBack
}

// revertedError returns the error for a reverted rebuild. In [errors.Is] it matches both parameters: outcome, a
// sentinel error, and cause. If outcome is errCancelled or errRolledBack, the message omits its text, because the
// history shows those outcomes anyway.
func revertedError(outcome, cause error) error {
	switch {
	case errors.Is(cause, outcome):
		return cause
	case errors.Is(outcome, errCancelled), errors.Is(outcome, errRolledBack):
		return outcomeError{outcome: outcome, cause: cause}
	}
	return fmt.Errorf("%w: %w", outcome, cause)
}

// revertOnce makes one attempt to return the old server to service. If the swap has begun, it kills the new server and
// moves the old data back. It can be repeated, because each part detects what remains to be done.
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

	swapBegun, err := r.journal.Swap().Begun()
	if swapBegun {
		err = r.killNewServer(ctx)
	}
	if err != nil {
		return err
	}
	if err := r.journaledSwap().Revert(); err != nil {
		return err
	}
	if err := r.locks.ReleaseIn(r.journal.Swap().DataHomeDir()); err != nil {
		return err
	}

	if r.journal.Wiped { // there is no old server to start
		return datadir.MarkNoStart(r.journal.Live.Path, "the datadir has no data")
	}
	return r.restoreOldServer(ctx, swapBegun)
}

// restoreOldServer returns mysqld to service on the old datadir. It removes the marker file that prevents mysqld from
// starting, starts mysqld if needed and restores client access. swapBegun says whether the datadir swap had started
// before it was reverted.
func (r *Rebuild) restoreOldServer(ctx context.Context, swapBegun bool) error {
	marked, _, err := datadir.ReadNoStartMarker(r.journal.Live.Path)
	if err != nil {
		return err
	}
	if err := datadir.UnmarkNoStart(r.journal.Live.Path); err != nil {
		return err
	}

	if r.journal.Dead {
		return r.releaseDeadServer(ctx)
	}
	if !swapBegun && r.journal.PreviousAccess == nil {
		// The server was never taken offline, so there is nothing to restore or to wait for.
		r.startIfRestartWasBlocked(ctx, marked || r.recovery != "")
		return nil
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
	if err := r.threads.Keep(replication.Set{Receiver: r.journal.PreviousAccess.ReceiverRunning}); err != nil {
		return err
	}
	r.resumeThreads()
	return nil
}

// releaseDeadServer lets the service manager start a dead server again. It does not wait for mysqld, which did not
// start before the rebuild either.
func (r *Rebuild) releaseDeadServer(ctx context.Context) error {
	startErr := r.opts.Service.Start(ctx)
	status, err := r.opts.Service.Status(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("return control of mysqld to the service manager: %w", err)
	case startErr != nil && status.StartInhibited:
		return startErr
	case startErr != nil:
		r.log.Warn("mysqld still fails to start, as it did before the rebuild", "error", startErr)
	}
	return nil
}

// restoreReadOnly sets the old server read-only again if a restart lost that setting. This happens to a server, such
// as a former primary, that was read-only through SET GLOBAL alone. If its service manager cannot start it
// read-only, it accepts writes until this call. A server that was made writable without a restart stays writable.
func (r *Rebuild) restoreReadOnly(ctx context.Context) {
	previous := r.journal.PreviousAccess
	obs := r.opts.Server.Observe(ctx)
	lostReadOnly := (previous.ReadOnly && !obs.ReadOnly) || (previous.SuperReadOnly && !obs.SuperReadOnly)
	if !obs.Reachable || !lostReadOnly || !r.journal.RestartedSinceOffline(obs) {
		return
	}

	if err := r.opts.Server.SetReadOnly(ctx, false); err != nil {
		r.log.Warn("cannot restore the old server's read-only settings; it may accept writes that it rejected before", "error", err)
	}
}

// startIfRestartWasBlocked starts mysqld if it is down. mysqld or its host may have crashed while the rebuild was
// blocking restarts. It does not start a server that an operator is working on, because the operator may have stopped
// it on purpose. Some service managers cannot detect operator actions. With those, mysqld is started only if it was
// running when the block began (wasRunning). It tries once and only logs a failure, because a frozen server or a locked
// account is not the rebuild's fault.
func (r *Rebuild) startIfRestartWasBlocked(ctx context.Context, wasRunning bool) {
	if !r.opts.CanDetectOperatorStop() && !wasRunning {
		return
	}

	status, err := r.opts.Service.Status(ctx)
	if err == nil && status.Running && !status.StartInhibited {
		return
	}

	activity := ""
	if err == nil {
		activity, err = r.opts.ServiceBlocker(ctx)
	}
	if err == nil && activity == "" {
		err = r.opts.Service.Start(ctx)
	}
	if err != nil || activity != "" {
		r.log.Warn("leaving mysqld in its current state", "reason", activity, "error", err)
	}
}

// killNewServer prevents the service manager from starting mysqld, kills the server that runs on the swapped-in data,
// and locks both datadirs. If someone already uses that server, it returns errInUse instead.
func (r *Rebuild) killNewServer(ctx context.Context) error {
	if obs := r.opts.Server.Observe(ctx); obs.Reachable {
		if err := r.checkNotInUse(obs); err != nil {
			return err
		}
	}
	if err := r.opts.Service.InhibitStart(ctx); err != nil {
		return err
	}

	process, err := r.findNewProcess(ctx)
	if err != nil {
		return err
	}

	if process != nil {
		defer process.Close()
		if err := r.opts.Service.Stop(ctx, process, service.Kill); err != nil {
			return err
		}
	}
	return r.lockDatadirs() // now mysqld cannot start on either, whatever the service manager does
}

// findNewProcess returns the process of the server on the swapped-in data, or nil if none is running. A mysqld that
// hangs during startup has no socket yet by which to find it. In that case the process that the service manager started
// is returned, provided that it holds the lock on the data.
func (r *Rebuild) findNewProcess(ctx context.Context) (*service.Process, error) {
	process, err := r.opts.Machine.Find(ctx, service.ProcessLocator{
		Datadir:     r.journal.Live.Path,
		DataHomeDir: r.journal.Swap().DataHomeDir(),
		Socket:      r.opts.Socket,
		PIDFile:     r.journal.PIDFile,
	})
	if err == nil {
		return process, nil
	}

	status, statusErr := r.opts.Service.Status(ctx)
	switch {
	case statusErr != nil:
		return nil, errors.Join(err, statusErr)
	case !status.Running && errors.Is(err, service.ErrNotRunning):
		return nil, nil
	case status.PID == 0:
		return nil, err
	}
	return r.opts.Machine.FindBooting(status.PID, r.journal.Live.Path, r.journal.Swap().DataHomeDir())
}

// awaitOldServer asks the service manager repeatedly to start mysqld on the old datadir, until mysqld responds. Such a
// request also lifts any block on starting, and does nothing to a running server. If mysqld keeps crashing,
// awaitOldServer journals it as dead, leaves it to the service manager and returns nil.
func (r *Rebuild) awaitOldServer(ctx context.Context) error {
	ctx, watch, stop := r.watchStartup(ctx)
	defer stop()

	crashes := 0
	started := false
	for {
		status, err := r.opts.Service.Status(ctx)
		if err == nil && started && !status.Running {
			crashes++
		}
		if crashes >= maxStartCrashes {
			r.log.Error("mysqld no longer starts on the old datadir; leaving it to the service manager", "deaths", crashes)
			return r.updateJournal(func(j *journal.Journal) { j.Dead = true })
		}

		startErr := r.opts.Service.Start(ctx)
		started = startErr == nil
		obs := r.opts.Server.Observe(ctx)
		watch.update(status, obs)
		if obs.Reachable && started {
			return nil
		}

		_, err = r.opts.Service.Status(ctx)
		if obs.Reachable && err != nil {
			// mysqld is serving, which is the goal, and a service manager that is gone will not stop it.
			r.log.Error("the service manager is unreachable, but mysqld is running on the old datadir", "error", err)
			return nil
		}

		if retry.Wait(ctx, serverPollInterval) != nil {
			return errors.Join(startErr, fmt.Errorf("the old server is unreachable: %s: %w", obs.Err, context.Cause(ctx)))
		}
	}
}
