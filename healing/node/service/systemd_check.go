package service

import (
	"context"
	"fmt"

	"github.com/coreos/go-systemd/v22/dbus"
)

// UnitState is what systemd says of any unit.
type UnitState struct {
	Known   bool   // systemd has such a unit
	Active  bool   // it runs, or is about to
	Failed  bool   // it ended by itself, and may be started again in a moment
	Stopped bool   // it does not run, and no automatic restart is scheduled
	Enabled bool   // it starts with the machine
	Text    string // such as failed/failed (exit-code)
}

// StateOf asks systemd for a unit; an error is a machine without systemd, mostly.
func StateOf(ctx context.Context, name string) (UnitState, error) {
	var u unit
	err := withSystemd(ctx, requestTimeout, "inspect "+name, func(ctx context.Context, c *dbus.Conn) (err error) {
		u, err = queryUnit(ctx, c, name)
		return err
	})
	if err != nil {
		return UnitState{}, err
	}
	failed := u.activeState == stateFailed || u.subState == subAutoRestart
	return UnitState{Known: u.loadState == loadLoaded, Active: u.isActiveOrStarting() && !failed, Failed: failed, Stopped: u.isDown(), Enabled: u.fileState == "enabled", Text: u.String()}, nil
}

// RestartLoopSockets are the active sockets that would start a server that cannot boot for
// ever: for a connection that waited when it died, and that systemd keeps.
func (s *Systemd) RestartLoopSockets(ctx context.Context) (out []string, err error) {
	err = withSystemd(ctx, requestTimeout, "list socket units", func(ctx context.Context, c *dbus.Conn) error {
		u, err := queryUnit(ctx, c, s.opts.Unit)
		if err != nil {
			return err
		}
		for _, name := range u.triggers {
			p, err := c.GetAllPropertiesContext(ctx, name)
			if err != nil {
				return fmt.Errorf("read %s: %w", name, err)
			}
			if keepsPendingConnections(p) {
				out = append(out, name)
			}
		}
		return nil
	})
	return out, err
}

// keepsPendingConnections goes by FlushPending=, which systemd has since 247 (systemd.socket(5)).
func keepsPendingConnections(p map[string]any) bool {
	u, flushes := parseUnit(p), property[bool](p, "FlushPending")
	return u.isActiveOrStarting() && !flushes
}
