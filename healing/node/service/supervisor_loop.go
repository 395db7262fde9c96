package service

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/stall"
)

// start starts mysqld. It first calls opts.Guard, which checks that a start is safe. If that check or the start fails,
// it schedules another attempt and returns the error.
func (s *Supervisor) start(ctx context.Context) error {
	guardCtx, cancel := context.WithTimeout(ctx, guardTimeout)
	err := s.opts.Guard(guardCtx)
	cancel()
	if err != nil {
		if quote.Changed(&s.guardRefusal, err.Error()) {
			s.opts.Logger.Warn("mysqld start blocked", "reason", err)
		}
		s.startTimer.Reset(s.guardRetryInterval)
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	s.guardRefusal = ""

	s.child, err = spawn(&s.opts)
	if err != nil {
		s.lastExit = err.Error()
		delay := s.countCrash(0)
		s.opts.Logger.Error("mysqld failed to start", "error", err, "deaths", s.crashes, "again_in", delay)
		s.startTimer.Reset(delay)
		return err
	}

	s.opts.Logger.Info("mysqld started", "pid", s.child.pid)
	return nil
}

// recordExit records that mysqld has exited, and answers the requests that wait for that. It schedules the next start
// if mysqld has crashed or asked for a restart, unless the sidecar has blocked starts. After a clean shutdown, mysqld
// stays down.
func (s *Supervisor) recordExit(exit childExit) {
	pid := s.child.pid
	s.child = nil
	s.lastExit = exit.text

	for _, waiter := range s.exitWaiters {
		waiter <- reply{status: s.status()}
	}
	s.exitWaiters = nil
	wasRequested := s.stopping
	s.stopping = false

	attrs := []any{"pid", pid, "exit", exit.text, "lived", exit.uptime.Round(time.Millisecond)}
	switch {
	case wasRequested || s.desired == wantHeld:
		s.opts.Logger.Info("mysqld exited; restarts are blocked", attrs...)
	case exit.wantsRestart:
		s.opts.Logger.Info("mysqld exited and requested a restart", attrs...)
		s.startTimer.Reset(0)
	case exit.clean:
		s.desired = wantDown
		s.opts.Logger.Info("mysqld was shut down and will not be restarted automatically", attrs...)
	default:
		delay := s.countCrash(exit.uptime)
		s.opts.Logger.Error("mysqld died", append(attrs, "deaths", s.crashes, "again_in", delay)...)
		s.startTimer.Reset(delay)
	}
}

// countCrash counts a crash, and returns the delay before the next start. The delay doubles with each consecutive crash.
// The count starts again if mysqld had run for stableUptime.
func (s *Supervisor) countCrash(uptime time.Duration) time.Duration {
	if uptime >= s.stableUptime {
		s.crashes = 0
	}
	s.crashes++
	return min(s.backoffMin<<min(s.crashes-1, 16), s.backoffMax)
}

// status returns the state of mysqld and the features that this supervisor supports, for a response of the API.
func (s *Supervisor) status() Status {
	stoppedByOperator := s.desired == wantDown
	status := Status{
		Managed:               "supervise",
		SupportsRenamePlan:    true,
		SupportsRestart:       true,
		StartInhibited:        s.desired == wantHeld,
		StoppedByOperator:     &stoppedByOperator,
		SupportsReadOnlyStart: s.opts.ReadOnlyEnvFile != "" && passesOptionsToServer(s.opts.Command),
		StartRefusal:          s.guardRefusal,
		Crashes:               s.crashes,
		LastExit:              s.lastExit,
		Log:                   regularFilePath(s.opts.Stderr),
	}

	if s.child != nil {
		status.Running = true
		status.PID = s.child.pid
		if time.Since(s.child.started) >= s.stableUptime {
			status.Crashes = 0
		}
	}
	return status
}

// handleRequest executes an API request and replies to it. A stop or restart that has signalled the child is answered only
// once the child has exited.
func (s *Supervisor) handleRequest(ctx context.Context, req request) {
	var err error
	waitsForExit := false

	switch req.op {
	case "hold":
		s.blockStarts()
	case "stop":
		err = s.stop(req.target)
		waitsForExit = err == nil && s.child != nil
	case "restart":
		err = s.restart(req.target)
		waitsForExit = err == nil
	case "start":
		err = s.unblockAndStart(ctx)
	case "wake":
		err = s.startForOperator(ctx)
	}

	if waitsForExit {
		s.exitWaiters = append(s.exitWaiters, req.reply)
		return
	}
	req.reply <- reply{status: s.status(), err: err}
}

// startForOperator starts mysqld on an operator's command, unless it is running. It fails with [ErrRefused] while the
// sidecar is keeping mysqld stopped.
func (s *Supervisor) startForOperator(ctx context.Context) error {
	if s.desired == wantHeld {
		return fmt.Errorf("%w: the sidecar is keeping mysqld stopped; see `resilver status`", ErrRefused)
	}
	if s.child != nil {
		return nil
	}
	return s.unblockAndStart(ctx)
}

// blockStarts keeps the supervisor from starting mysqld until [Supervisor.unblockAndStart] is called.
func (s *Supervisor) blockStarts() {
	if s.desired != wantHeld {
		s.opts.Logger.Info("mysqld restarts are blocked at the sidecar's request")
	}
	s.desired = wantHeld
	s.guardRefusal = ""
}

// stop blocks restarts and sends a stop signal to mysqld, the supervisor's child. It fails if target names another
// process. The start time is compared as well as the pid, because the caller may have identified the process long ago.
// A child keeps its pid until it is reaped, so signalling by pid is safe.
//
// If there is no child, stop only blocks restarts. It fails if the target still exists, because another service manager
// must then be running it.
func (s *Supervisor) stop(target stopRequest) error {
	if s.child == nil {
		if stat, err := proc.ReadStat(target.PID); err == nil && stat.StartTicks == target.StartTicks {
			return fmt.Errorf("%w: asked to stop process %d, but the supervisor is not running mysqld", ErrOtherProcess, target.PID)
		}
		s.blockStarts()
		return nil
	}
	if target.PID != s.child.pid || target.StartTicks != s.child.startTicks {
		return fmt.Errorf("%w: asked to stop process %d, but mysqld is process %d", ErrOtherProcess, target.PID, s.child.pid)
	}

	s.blockStarts()
	s.stopping = true
	s.opts.Logger.Info("stopping mysqld", "pid", s.child.pid, "how", string(target.Mode))
	return s.child.sendStopSignal(target.Mode)
}

// unblockAndStart allows restarts again, and starts mysqld unless it is running.
func (s *Supervisor) unblockAndStart(ctx context.Context) error {
	if s.stopping {
		return errors.New("start mysqld: it is still being stopped")
	}

	s.desired = wantRun
	s.crashes = 0
	if s.child != nil {
		return nil
	}
	return s.start(ctx)
}

// shutdown shuts mysqld down because the supervisor is exiting.
func (s *Supervisor) shutdown(ctx context.Context) error {
	s.desired = wantDown
	if s.child == nil {
		return nil
	}

	if s.opts.BeforeStop != nil {
		s.opts.BeforeStop()
	}
	s.opts.Logger.Info("shutting mysqld down", "pid", s.child.pid)
	if err := s.child.sendStopSignal(Shutdown); err != nil {
		return fmt.Errorf("supervise: %w", err)
	}
	return s.waitForShutdown(ctx)
}

// waitForShutdown waits until mysqld has exited, and kills mysqld if its shutdown stalls. Meanwhile it answers status
// requests, and rejects all others. Cancelling ctx has no effect.
func (s *Supervisor) waitForShutdown(ctx context.Context) error {
	ctx, stop := stall.Watch(context.WithoutCancel(ctx), stall.Options{
		Activity: "shutdown",
		PID:      stall.Process(s.child.pid),
		Timeout:  s.opts.StopTimeout,
	})
	defer stop()

	stalled := ctx.Done()
	var killDeadline <-chan time.Time
	for {
		select {
		case req := <-s.requests:
			result := reply{status: s.status()}
			if req.op != "status" {
				result.err = errSupervisorStopping
			}
			req.reply <- result
		case exit := <-s.child.done:
			s.stopping = true
			s.recordExit(exit)
			return nil
		case <-killDeadline:
			return fmt.Errorf("supervise: process %d did not exit after it was killed", s.child.pid)
		case <-stalled:
			s.opts.Logger.Error("mysqld's shutdown makes no progress; killing it", "pid", s.child.pid, "after", s.opts.StopTimeout)
			if err := s.child.sendStopSignal(Kill); err != nil {
				return fmt.Errorf("supervise: %w", err)
			}
			stalled = nil
			killDeadline = time.After(killTimeout)
		}
	}
}

// loop handles API requests, the child's exit and scheduled starts until ctx is cancelled. It is the only goroutine that
// changes the supervisor's state.
func (s *Supervisor) loop(ctx context.Context) error {
	s.startTimer = time.NewTimer(0)
	defer s.startTimer.Stop()

	for {
		var childDone chan childExit
		if s.child != nil {
			childDone = s.child.done
		}

		select {
		case <-ctx.Done():
			return s.shutdown(ctx)
		case req := <-s.requests:
			s.handleRequest(ctx, req)
		case exit := <-childDone:
			s.handleExit(ctx, exit)
		case <-s.startTimer.C:
			if s.desired == wantRun && s.child == nil {
				_ = s.start(ctx) // start logs the error and schedules another attempt
			}
		}
	}
}
