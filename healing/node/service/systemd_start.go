package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Start lifts resilver's block on starting mysqld. It then starts, in this order, the socket units that were stopped
// with mysqld, mysqld itself, and the units that depend on mysqld. If mysqld is already running, only the last group is
// started. Start fails with [ErrRefused] if the unit's ExecCondition finds the start unsafe. systemd's start job
// succeeds even then, so the outcome is read from the unit's state.
func (s *Systemd) Start(ctx context.Context) error {
	return withSystemd(ctx, startTimeout, "start mysqld", func(ctx context.Context, conn *dbus.Conn) error {
		unit, err := queryUnit(ctx, conn, s.opts.Unit)
		if err != nil {
			return err
		}
		hold, err := releaseHoldFile(s.opts.HoldFile)
		if err != nil {
			return err
		}

		if unit.isRunningAndNotStopping() {
			// A socket unit cannot be started while its service runs, so the sockets stay listed for the next start.
			s.startDependents(ctx, conn, hold.Dependents)
			return clearHoldDependents(s.opts.HoldFile)
		}
		if unit.loadState != loadLoaded {
			return fmt.Errorf("%s is %s", unit.id, unit.loadState)
		}

		s.startSockets(ctx, conn, unit, hold.Stopped)
		if err := startUnit(ctx, conn, unit); err != nil {
			return err
		}
		s.startDependents(ctx, conn, hold.Dependents)
		return removeHoldFile(s.opts.HoldFile)
	})
}

// startSockets starts mysqld's socket units again. stoppedSockets names those that resilver has stopped. Call
// startSockets before mysqld starts, because systemd does not start a socket unit whose service is running. Failures
// are only logged, because mysqld works without these units.
func (s *Systemd) startSockets(ctx context.Context, conn *dbus.Conn, server unit, stoppedSockets []string) {
	// systemd no longer lists a stopped socket among the triggers unless it is enabled.
	for _, name := range sortedUnique(slices.Concat(server.triggers, stoppedSockets)) {
		if err := startSocketIfNeeded(ctx, conn, name, stoppedSockets); err != nil {
			s.opts.Logger.Warn("cannot restart a unit that activates mysqld", "unit", name, "error", err)
		}
	}
}

// startSocketIfNeeded starts the named socket unit in two cases. One is that resilver has stopped it, so it is listed
// in stoppedSockets. The other is that it has hit systemd's start limit, after which it stays failed permanently. That
// happens if clients keep connecting while mysqld's ExecCondition blocks mysqld's start.
func startSocketIfNeeded(ctx context.Context, conn *dbus.Conn, name string, stoppedSockets []string) error {
	socket, err := queryUnit(ctx, conn, name)
	if err != nil {
		return err
	}
	hitStartLimit := socket.activeState == stateFailed && socket.result == resultStartLimit
	if !hitStartLimit && !containsAny(stoppedSockets, socket.names) {
		return nil
	}

	if err := resetFailed(ctx, conn, socket.id); err != nil {
		return err
	}
	jobDone := make(chan string, 1)
	if _, err := conn.StartUnitContext(ctx, socket.id, "replace", jobDone); err != nil {
		return err
	}
	_, err = waitForJob(ctx, conn, socket.id, jobDone)
	return err
}

// startUnit starts a unit, and returns once its process exists. initial is the unit's state before the start.
func startUnit(ctx context.Context, conn *dbus.Conn, initial unit) error {
	// The unit is in the failed state after a kill, and may have reached its start limit.
	if err := resetFailed(ctx, conn, initial.id); err != nil {
		return err
	}

	jobDone := make(chan string, 1)
	if _, err := conn.StartUnitContext(ctx, initial.id, "replace", jobDone); err != nil {
		return err
	}
	return awaitStart(ctx, conn, initial, jobDone, func(now unit) bool {
		return now.isRunningAndNotStopping() || now.hasStartedSince(initial)
	})
}

// awaitStart polls a unit until hasStarted returns true for its state. initial is the unit's state from before its
// start job was queued. jobDone receives the result of that job. awaitStart fails if the job finishes while hasStarted
// is still false.
func awaitStart(ctx context.Context, conn *dbus.Conn, initial unit, jobDone <-chan string, hasStarted func(unit) bool) error {
	tick := time.NewTicker(jobPollInterval)
	defer tick.Stop()

	jobResult := ""
	for {
		now, err := queryUnit(ctx, conn, initial.id)
		if err != nil {
			return err
		}
		switch {
		case hasStarted(now):
			return nil
		case jobResult != "":
			return now.startError(jobResult)
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("%s is %s: %w", now.id, now, ctx.Err())
		case jobResult = <-jobDone:
		case <-tick.C:
		}
	}
}
