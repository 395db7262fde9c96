package service

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/coreos/go-systemd/v22/dbus"
)

// Other units may depend on mysqld's unit (Requires=, BindsTo=, PartOf=). systemd stops them together with it, but does
// not start them again, so resilver does.

// unitsStoppedTogether returns, from a unit's properties, the units that systemd stops together with it; see systemd.unit(5).
func unitsStoppedTogether(properties map[string]any) []string {
	var dependents []string
	for _, name := range []string{"RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf", "PropagatesStopTo"} {
		dependents = append(dependents, property[[]string](properties, name)...)
	}
	return dependents
}

// findActiveDependents returns the active units that systemd would stop together with server, directly or indirectly. It
// leaves out targets, because starting a target again would also start every unit that the target wants.
func findActiveDependents(ctx context.Context, conn *dbus.Conn, server unit) ([]string, error) {
	var active []string
	seen := append([]string{server.id}, server.triggers...)
	queue := slices.Clone(server.dependents)

	for len(queue) > 0 {
		name := queue[0]
		queue = queue[1:]
		if slices.Contains(seen, name) || strings.HasSuffix(name, ".target") {
			continue
		}
		seen = append(seen, name)

		dependent, err := queryUnit(ctx, conn, name)
		if err != nil {
			return nil, err
		}
		if dependent.isActiveOrStarting() {
			active = append(active, dependent.id)
			queue = append(queue, dependent.dependents...)
		}
	}
	return active, nil
}

// startDependents queues a start of the units that were stopped together with mysqld. It does not wait, because those
// that are ordered after mysqld start only once it is ready.
func (s *Systemd) startDependents(ctx context.Context, conn *dbus.Conn, names []string) {
	for _, name := range names {
		if _, err := conn.StartUnitContext(ctx, name, "replace", nil); err != nil {
			s.opts.Logger.Warn("cannot restart a unit that was stopped with mysqld", "unit", name, "error", err)
			continue
		}
		s.opts.Logger.Info("restarted a unit that was stopped with mysqld", "unit", name)
	}
}

// checkSidecarSurvivesStop returns a [UnitProblem] if systemd would stop the sidecar together with mysqld's unit.
func checkSidecarSurvivesStop(ctx context.Context, conn *dbus.Conn, server unit) error {
	sidecarUnit, err := conn.GetUnitNameByPID(ctx, uint32(os.Getpid()))
	if err != nil {
		return nil //nolint:nilerr // this process does not belong to a unit
	}

	dependents, err := findActiveDependents(ctx, conn, server)
	if err != nil {
		return err
	}
	if slices.Contains(dependents, sidecarUnit) {
		return UnitProblem{
			Message: "systemd would stop " + sidecarUnit + " together with mysqld during a rebuild",
			Hint:    "remove the Requires=, BindsTo= or PartOf= dependency between the two units",
		}
	}
	return nil
}
