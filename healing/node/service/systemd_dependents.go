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

// stopDependents reads those reverse dependencies along which a stop goes on
// (systemd.unit(5)).
func stopDependents(p map[string]any) []string {
	var out []string
	for _, name := range []string{"RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf", "PropagatesStopTo"} {
		out = append(out, property[[]string](p, name)...)
	}
	return out
}

// findActiveDependents are the units that a stop of u would stop, too, whatever lies
// between. A target is none: who starts it starts what it wants.
func findActiveDependents(ctx context.Context, c *dbus.Conn, u unit) ([]string, error) {
	var out []string
	seen := append([]string{u.id}, u.triggers...)
	for next := slices.Clone(u.dependents); len(next) > 0; next = next[1:] {
		if slices.Contains(seen, next[0]) || strings.HasSuffix(next[0], ".target") {
			continue
		}
		seen = append(seen, next[0])
		d, err := queryUnit(ctx, c, next[0])
		if err != nil {
			return nil, err
		}
		if d.isActiveOrStarting() {
			out = append(out, d.id)
			next = append(next, d.dependents...)
		}
	}
	return out, nil
}

// startDependents asks for the units that were stopped with the server, and
// does not wait: those that are ordered after it start once it answers.
func (s *Systemd) startDependents(ctx context.Context, c *dbus.Conn, names []string) {
	for _, name := range names {
		if _, err := c.StartUnitContext(ctx, name, "replace", nil); err != nil {
			s.opts.Logger.Warn("cannot restart a unit that was stopped with mysqld", "unit", name, "error", err)
			continue
		}
		s.opts.Logger.Info("restarted a unit that was stopped with mysqld", "unit", name)
	}
}

// checkSidecarSurvivesStop says that the sidecar is not stopped with the server.
func checkSidecarSurvivesStop(ctx context.Context, c *dbus.Conn, u unit) error {
	own, err := c.GetUnitNameByPID(ctx, uint32(os.Getpid()))
	if err != nil {
		return nil //nolint:nilerr // no unit's process
	}
	bound, err := findActiveDependents(ctx, c, u)
	if err == nil && slices.Contains(bound, own) {
		err = UnitProblem{"systemd would stop " + own + " together with mysqld during a rebuild", "remove the Requires=, BindsTo= or PartOf= dependency between the two units"}
	}
	return err
}
