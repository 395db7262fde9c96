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

// start asks the guard and starts mysqld. After an error the next attempt is
// planned.
func (s *Supervisor) start(ctx context.Context) error {
	guarded, cancel := context.WithTimeout(ctx, guardTimeout)
	err := s.opts.Guard(guarded)
	cancel()
	if err != nil {
		if quote.Changed(&s.guardRefusal, err.Error()) {
			s.opts.Logger.Warn("mysqld start blocked", "reason", err)
		}
		s.startTimer.Reset(s.guardRetryInterval)
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	s.guardRefusal = ""
	if s.child, err = spawn(&s.opts); err != nil {
		s.lastExit = err.Error()
		pause := s.countCrash(0)
		s.opts.Logger.Error("mysqld failed to start", "error", err, "deaths", s.crashes, "again_in", pause)
		s.startTimer.Reset(pause)
		return err
	}
	s.opts.Logger.Info("mysqld started", "pid", s.child.pid)
	return nil
}

// recordExit takes note of a child that has been reaped and plans the next start.
func (s *Supervisor) recordExit(d childExit) {
	pid := s.child.pid
	s.child, s.lastExit = nil, d.text
	for _, c := range s.exitWaiters {
		c <- reply{status: s.status()}
	}
	wasAsked := s.stopping
	s.exitWaiters, s.stopping = nil, false
	attrs := []any{"pid", pid, "exit", d.text, "lived", d.uptime.Round(time.Millisecond)}
	switch {
	case wasAsked || s.desired == wantHeld:
		s.opts.Logger.Info("mysqld exited; restarts are blocked", attrs...)
	case d.wantsRestart:
		s.opts.Logger.Info("mysqld exited and requested a restart", attrs...)
		s.startTimer.Reset(0)
	case d.clean:
		s.desired = wantDown
		s.opts.Logger.Info("mysqld was shut down and will not be restarted automatically", attrs...)
	default:
		pause := s.countCrash(d.uptime)
		s.opts.Logger.Error("mysqld died", append(attrs, "deaths", s.crashes, "again_in", pause)...)
		s.startTimer.Reset(pause)
	}
}

// countCrash counts quick deaths and returns the pause before the next start.
func (s *Supervisor) countCrash(lived time.Duration) time.Duration {
	if lived >= s.stableUptime {
		s.crashes = 0
	}
	s.crashes++
	return min(s.backoffMin<<min(s.crashes-1, 16), s.backoffMax)
}

func (s *Supervisor) status() Status {
	left := s.desired == wantDown
	st := Status{Managed: "supervise", SupportsRenamePlan: true, SupportsRestart: true, StartInhibited: s.desired == wantHeld, StoppedByOperator: &left, SupportsReadOnlyStart: s.opts.ReadOnlyEnvFile != "" && passesOptionsToServer(s.opts.Command), StartRefusal: s.guardRefusal, Crashes: s.crashes, LastExit: s.lastExit, Log: regularFilePath(s.opts.Stderr)}
	if s.child != nil {
		st.Running, st.PID = true, s.child.pid
		if time.Since(s.child.started) >= s.stableUptime {
			st.Crashes = 0
		}
	}
	return st
}

// handleRequest answers one request, or leaves it to died.
func (s *Supervisor) handleRequest(ctx context.Context, r request) {
	var err error
	switch r.op {
	case "hold":
		s.hold()
	case "stop":
		if err = s.stop(r.target); err == nil && s.child != nil {
			s.exitWaiters = append(s.exitWaiters, r.reply)
			return
		}
	case "restart":
		if err = s.restart(r.target); err == nil {
			s.exitWaiters = append(s.exitWaiters, r.reply)
			return
		}
	case "start":
		err = s.releaseHold(ctx)
	case "wake":
		if s.desired == wantHeld {
			err = fmt.Errorf("%w: the sidecar is keeping mysqld stopped; see `resilver status`", ErrRefused)
			break
		}
		if s.child == nil {
			err = s.releaseHold(ctx)
		}
	}
	r.reply <- reply{status: s.status(), err: err}
}

func (s *Supervisor) hold() {
	if s.desired != wantHeld {
		s.opts.Logger.Info("mysqld restarts are blocked at the sidecar's request")
	}
	s.desired, s.guardRefusal = wantHeld, ""
}

// stop holds and ends the child, if it is the process that the caller
// identified. A child that has not been reaped keeps its pid, so the number is
// enough, and the start time guards against a caller that looked long ago.
// Without a child it only holds, unless that process still exists: then it is
// another manager's.
func (s *Supervisor) stop(r stopRequest) error {
	if s.child == nil {
		if stat, err := proc.ReadStat(r.PID); err == nil && stat.StartTicks == r.StartTicks {
			return fmt.Errorf("%w: asked to stop process %d, but the supervisor is not running mysqld", ErrOtherProcess, r.PID)
		}
		s.hold()
		return nil
	}
	if r.PID != s.child.pid || r.StartTicks != s.child.startTicks {
		return fmt.Errorf("%w: asked to stop process %d, but mysqld is process %d", ErrOtherProcess, r.PID, s.child.pid)
	}
	s.hold()
	s.stopping = true
	s.opts.Logger.Info("stopping mysqld", "pid", s.child.pid, "how", string(r.Mode))
	return s.child.sendStopSignal(r.Mode)
}

// releaseHold lifts the hold and starts mysqld where it does not run.
func (s *Supervisor) releaseHold(ctx context.Context) error {
	if s.stopping {
		return errors.New("start mysqld: it is still being stopped")
	}
	s.desired, s.crashes = wantRun, 0
	if s.child != nil {
		return nil
	}
	return s.start(ctx)
}

// shutdown ends the child for good. Requests are answered meanwhile, but only
// status is served.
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
		case r := <-s.requests:
			out := reply{status: s.status()}
			if r.op != "status" {
				out.err = errSupervisorStopping
			}
			r.reply <- out
		case d := <-s.child.done:
			s.stopping = true
			s.recordExit(d)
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
