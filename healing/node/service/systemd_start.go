package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Start lifts the hold, starts the sockets that were stopped with the server,
// the server, and the units that systemd stopped with it. Whether it came is
// read from the unit, because the job of a start that the guard (ExecCondition)
// refused succeeds; that is ErrRefused.
func (s *Systemd) Start(ctx context.Context) error {
	return withSystemd(ctx, startTimeout, "start mysqld", func(ctx context.Context, c *dbus.Conn) error {
		u, err := queryUnit(ctx, c, s.opts.Unit)
		if err != nil {
			return err
		}
		held, err := releaseHoldFile(s.opts.HoldFile)
		if err != nil {
			return err
		}
		if u.isRunning() && u.activeState != stateDeactivating {
			// No socket can be started beside it: they wait for its next start.
			s.startDependents(ctx, c, held.Dependents)
			return clearHoldDependents(s.opts.HoldFile)
		}
		if u.loadState != loadLoaded {
			return fmt.Errorf("%s is %s", u.id, u.loadState)
		}
		s.startTriggers(ctx, c, u, held.Stopped)
		if err := startUnit(ctx, c, u); err != nil {
			return err
		}
		s.startDependents(ctx, c, held.Dependents)
		return removeHoldFile(s.opts.HoldFile)
	})
}

// startTriggers starts the sockets before the server: systemd does not start a
// socket whose service runs. The server comes without them, too. Once stopped,
// one that is not enabled is forgotten, and no longer among the unit's own.
func (s *Systemd) startTriggers(ctx context.Context, c *dbus.Conn, u unit, stopped []string) {
	names := append(slices.Clone(u.triggers), stopped...)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		t, err := queryUnit(ctx, c, name)
		// Connections that met a refusing guard make a socket fail for good.
		tired := err == nil && t.activeState == stateFailed && t.result == resultStartLimit
		if err == nil && !tired && !containsAny(stopped, t.names) {
			continue
		}
		if err == nil {
			err = resetFailed(ctx, c, t.id)
		}
		if err == nil {
			ended := make(chan string, 1)
			if _, err = c.StartUnitContext(ctx, t.id, "replace", ended); err == nil {
				_, err = waitForJob(ctx, c, t.id, ended)
			}
		}
		if err != nil {
			s.opts.Logger.Warn("cannot restart a unit that activates mysqld", "unit", name, "error", err)
		}
	}
}

// startUnit returns when the process exists.
func startUnit(ctx context.Context, c *dbus.Conn, before unit) error {
	// A unit that was killed is failed, and one that was started often has met
	// its limit: this forgets both.
	if err := resetFailed(ctx, c, before.id); err != nil {
		return err
	}
	ended := make(chan string, 1)
	if _, err := c.StartUnitContext(ctx, before.id, "replace", ended); err != nil {
		return err
	}
	return awaitStart(ctx, c, before, ended, func(u unit) bool {
		return u.isRunning() && u.activeState != stateDeactivating || u.lastPID != 0 && u.lastStart > before.lastStart
	})
}

// awaitStart waits until the unit has started. It fails if the job, whose result arrives on ended, finishes first.
func awaitStart(ctx context.Context, c *dbus.Conn, before unit, ended <-chan string, started func(unit) bool) error {
	tick := time.NewTicker(jobPollInterval)
	defer tick.Stop()
	result := ""
	for {
		u, err := queryUnit(ctx, c, before.id)
		if err != nil {
			return err
		}
		switch {
		case started(u):
			return nil
		case result != "":
			return u.startError(result)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s is %s: %w", u.id, u, ctx.Err())
		case result = <-ended:
		case <-tick.C:
		}
	}
}
