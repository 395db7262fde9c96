package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Start lifts resilver's block on starting mysqld. It then starts the socket units that were stopped with mysqld,
// mysqld itself, and its dependent units. If mysqld is already running, only the dependent units are started. Start
// fails with [ErrRefused] if the start guard, the unit's ExecCondition, refuses. The start job succeeds even then, so
// the outcome is read from the unit's state.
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
			// A socket unit cannot be started while its service runs, so the sockets stay in the file for the next start.
			s.startDependents(ctx, conn, hold.Dependents)
			return clearHoldDependents(s.opts.HoldFile)
		}
		if unit.loadState != loadLoaded {
			return fmt.Errorf("%s is %s", unit.id, unit.loadState)
		}

		s.startTriggers(ctx, conn, unit, hold.Stopped)
		if err := startUnit(ctx, conn, unit); err != nil {
			return err
		}
		s.startDependents(ctx, conn, hold.Dependents)
		return removeHoldFile(s.opts.HoldFile)
	})
}

// startTriggers starts mysqld's socket units again. It must run before mysqld starts, because systemd does not start a
// socket whose service is running. Failures are only logged, because mysqld works without these units.
func (s *Systemd) startTriggers(ctx context.Context, conn *dbus.Conn, server unit, stoppedByHold []string) {
	// systemd no longer lists a stopped socket among the triggers unless it is enabled.
	for _, name := range sortedUnique(slices.Concat(server.triggers, stoppedByHold)) {
		if err := startSocketIfNeeded(ctx, conn, name, stoppedByHold); err != nil {
			s.opts.Logger.Warn("cannot restart a unit that activates mysqld", "unit", name, "error", err)
		}
	}
}

// startSocketIfNeeded starts a socket unit if resilver has stopped it (stoppedByHold), or if the unit has hit systemd's
// start limit. The limit is hit if clients keep connecting while mysqld's ExecCondition blocks its start. The socket
// unit then stays failed permanently.
func startSocketIfNeeded(ctx context.Context, conn *dbus.Conn, name string, stoppedByHold []string) error {
	socket, err := queryUnit(ctx, conn, name)
	if err != nil {
		return err
	}
	hitStartLimit := socket.activeState == stateFailed && socket.result == resultStartLimit
	if !hitStartLimit && !containsAny(stoppedByHold, socket.names) {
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

// startUnit starts the unit whose current state is before, and returns once its process exists.
func startUnit(ctx context.Context, conn *dbus.Conn, before unit) error {
	// The unit is in the failed state after a kill, and may have reached its start limit.
	if err := resetFailed(ctx, conn, before.id); err != nil {
		return err
	}

	jobDone := make(chan string, 1)
	if _, err := conn.StartUnitContext(ctx, before.id, "replace", jobDone); err != nil {
		return err
	}
	return awaitStart(ctx, conn, before, jobDone, func(now unit) bool {
		return now.isRunningAndNotStopping() || now.hasStartedSince(before)
	})
}

// awaitStart polls a unit until hasStarted returns true for its state. before is the unit's state before its start job
// was queued, and jobDone receives the result of that job. awaitStart fails if the job finishes while hasStarted is
// still false.
func awaitStart(ctx context.Context, conn *dbus.Conn, before unit, jobDone <-chan string, hasStarted func(unit) bool) error {
	tick := time.NewTicker(jobPollInterval)
	defer tick.Stop()

	jobResult := ""
	for {
		now, err := queryUnit(ctx, conn, before.id)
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
