package service

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Restarter is a [Service] that takes a restart as one request, and completes it even if the caller dies.
type Restarter interface {
	// Restart shuts process p down cleanly, and returns when the next process exists, which is long before it answers.
	// After [ErrNoRestart] nothing has changed.
	Restart(ctx context.Context, p *Process) error
}

// ErrNoRestart means that the service manager can only stop and start mysqld in separate requests.
var ErrNoRestart = errors.New("the service manager has no restart request")

// Restart asks the supervisor to shut down mysqld's process p and start a new one, and returns once the new process
// exists. It fails with [ErrNoRestart] if the supervisor is of an older release that has no restart request.
func (s Supervised) Restart(ctx context.Context, p *Process) error {
	status, err := s.Status(ctx)
	if err != nil {
		return err
	}
	if !status.SupportsRestart {
		return ErrNoRestart
	}

	req := stopRequest{PID: p.PID, StartTicks: p.StartTicks, Mode: Shutdown}
	return watchShutdown(ctx, p, ShutdownStallTimeout, func(ctx context.Context) error {
		_, err := s.call(ctx, maxWaitTimeout, "restart mysqld", http.MethodPost, "restart", req)
		return err
	})
}

// restart begins a restart by sending SIGTERM to mysqld. Once mysqld has exited, [Supervisor.handleExit] starts the
// next one. restart fails if target is not the mysqld that the supervisor runs, or if the sidecar has blocked starts.
func (s *Supervisor) restart(target stopRequest) error {
	switch {
	case s.child == nil || target.PID != s.child.pid || target.StartTicks != s.child.startTicks:
		return fmt.Errorf("%w: asked to restart process %d, which the supervisor is not running", ErrOtherProcess, target.PID)
	case s.desired == wantHeld:
		return fmt.Errorf("%w: the sidecar is keeping mysqld stopped; see `resilver status`", ErrRefused)
	}

	s.opts.Logger.Info("restarting mysqld", "pid", s.child.pid)
	if err := s.child.sendStopSignal(Shutdown); err != nil {
		return err
	}
	s.restarting = true
	return nil
}

// handleExit reacts to the exit of mysqld. If the exit is part of a requested restart, it starts mysqld again at once
// and answers the waiting requests. It passes any other exit to [Supervisor.recordExit]. It does that too if starts
// have been blocked since the restart was requested.
func (s *Supervisor) handleExit(ctx context.Context, exit childExit) {
	restarting := s.restarting && s.desired == wantRun
	s.restarting = false
	if !restarting {
		s.recordExit(exit)
		return
	}

	s.opts.Logger.Info("mysqld exited for a restart", "pid", s.child.pid, "exit", exit.text)
	s.child = nil
	s.lastExit = exit.text
	s.crashes = 0

	err := s.start(ctx)
	for _, waiter := range s.exitWaiters {
		waiter <- reply{status: s.status(), err: err}
	}
	s.exitWaiters = nil
}

// Restart shuts down mysqld's process p and starts a new one with a single systemd job, as `systemctl restart` does. It
// returns once the new process exists, and fails if the shutdown stalls.
func (s *Systemd) Restart(ctx context.Context, p *Process) error {
	return watchShutdown(ctx, p, ShutdownStallTimeout, func(ctx context.Context) error { return s.restart(ctx, p) })
}

// restart checks that p belongs to mysqld's unit, queues a restart job, and waits until the unit has started a new
// process.
func (s *Systemd) restart(ctx context.Context, p *Process) error {
	return withSystemd(ctx, maxWaitTimeout, "restart mysqld", func(ctx context.Context, conn *dbus.Conn) error {
		if err := s.checkOwnsProcess(ctx, conn, p); err != nil {
			return err
		}
		before, err := queryUnit(ctx, conn, s.opts.Unit)
		if err != nil {
			return err
		}
		// A unit that has reached its start limit would stop and not start.
		if err := resetFailed(ctx, conn, before.id); err != nil {
			return err
		}

		jobDone := make(chan string, 1)
		if _, err := conn.RestartUnitContext(ctx, before.id, "replace", jobDone); err != nil {
			return err
		}
		return awaitStart(ctx, conn, before, jobDone, func(now unit) bool { return now.hasStartedSince(before) })
	})
}
