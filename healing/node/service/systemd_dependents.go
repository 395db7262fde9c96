package service

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Other units may need the server's (Requires=, BindsTo=, PartOf=). systemd
// stops them with it, and starts none of them again.

// boundOf reads those reverse dependencies along which a stop goes on
// (systemd.unit(5)).
func boundOf(p map[string]any) []string {
	var out []string
	for _, name := range []string{"RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf", "PropagatesStopTo"} {
		out = append(out, get[[]string](p, name)...)
	}
	return out
}

// dependentsOf are the units that a stop of u would stop, too, whatever lies
// between. A target is none: who starts it starts what it wants.
func dependentsOf(ctx context.Context, c *dbus.Conn, u unit) ([]string, error) {
	var out []string
	seen := append([]string{u.id}, u.triggers...)
	for next := slices.Clone(u.bound); len(next) > 0; next = next[1:] {
		if slices.Contains(seen, next[0]) || strings.HasSuffix(next[0], ".target") {
			continue
		}
		seen = append(seen, next[0])
		d, err := unitOf(ctx, c, next[0])
		if err != nil {
			return nil, err
		}
		if d.goes() {
			out = append(out, d.id)
			next = append(next, d.bound...)
		}
	}
	return out, nil
}

// startDependents asks for the units that were stopped with the server, and
// does not wait: those that are ordered after it start once it answers.
func (s *Systemd) startDependents(ctx context.Context, c *dbus.Conn, names []string) {
	for _, name := range names {
		if _, err := c.StartUnitContext(ctx, name, "replace", nil); err != nil {
			s.o.Logger.Warn("cannot restart a unit that was stopped with mysqld", "unit", name, "error", err)
			continue
		}
		s.o.Logger.Info("restarted a unit that was stopped with mysqld", "unit", name)
	}
}

// outlivesServer says that the sidecar is not stopped with the server.
func outlivesServer(ctx context.Context, c *dbus.Conn, u unit) error {
	own, err := c.GetUnitNameByPID(ctx, uint32(os.Getpid()))
	if err != nil {
		return nil //nolint:nilerr // no unit's process
	}
	bound, err := dependentsOf(ctx, c, u)
	if err == nil && slices.Contains(bound, own) {
		err = UnitProblem{"systemd would stop " + own + " together with mysqld during a rebuild", "remove the Requires=, BindsTo= or PartOf= dependency between the two units"}
	}
	return err
}
