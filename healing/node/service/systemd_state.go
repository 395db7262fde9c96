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
	err := withSystemd(ctx, askTimeout, "inspect "+name, func(ctx context.Context, c *dbus.Conn) (err error) {
		u, err = unitOf(ctx, c, name)
		return err
	})
	if err != nil {
		return UnitState{}, err
	}
	failed := u.active == stateFailed || u.sub == subAutoRestart
	return UnitState{Known: u.load == loadLoaded, Active: u.goes() && !failed, Failed: failed, Stopped: u.down(), Enabled: u.file == "enabled", Text: u.String()}, nil
}

// RestartLoopSockets are the active sockets that would start a server that cannot boot for
// ever: for a connection that waited when it died, and that systemd keeps.
func (s *Systemd) RestartLoopSockets(ctx context.Context) (out []string, err error) {
	err = withSystemd(ctx, askTimeout, "list socket units", func(ctx context.Context, c *dbus.Conn) error {
		u, err := unitOf(ctx, c, s.o.Unit)
		if err != nil {
			return err
		}
		for _, name := range u.triggers {
			p, err := c.GetAllPropertiesContext(ctx, name)
			if err != nil {
				return fmt.Errorf("read %s: %w", name, err)
			}
			if insists(p) {
				out = append(out, name)
			}
		}
		return nil
	})
	return out, err
}

// insists goes by FlushPending=, which systemd has since 247 (systemd.socket(5)).
func insists(p map[string]any) bool {
	u, flushes := readUnit(p), get[bool](p, "FlushPending")
	return u.goes() && !flushes
}
