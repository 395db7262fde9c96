package preflight

import (
	"errors"
	"fmt"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// rollbackError says why a quarantined datadir cannot be gone back to.
type rollbackError struct{ reason string }

func (e *rollbackError) Error() string { return e.reason }

// checkRollback looks whether the node can go back to the datadir that its last
// rebuild set aside, and what its server would have to fetch.
func (g *factCollector) checkRollback() {
	a := &g.facts.Quarantined
	switch {
	case !g.facts.Self.Reachable || g.facts.Primary == nil:
		a.Usable.Err = orReason(g.facts.PrimaryErr, g.facts.Self.Err)
		return
	case g.datadirPath == "": // place has said why
		a.Usable = g.facts.Staging
		return
	}
	kept, _, err := PlanRollback(g.area, g.pathVariables, g.facts.Self, g.externalTablespaces)
	if err == nil {
		err = g.checkOldDatadirStartsReadOnly(kept)
	}
	var no *rollbackError
	var unfit *datadir.LayoutError
	switch {
	case errors.As(err, &no):
		a.Usable = policy.CheckResultOf(no.reason, nil)
	case errors.As(err, &unfit):
		a.Usable = policy.CheckResultOf(unfit.Reason, nil)
	default:
		a.Usable = policy.CheckResultOf("", err)
	}
	if err != nil {
		return
	}
	a.ID, a.Since = kept.ID, state.StampOf(kept.Since)
	g.checkNextServerIDOn(kept.Ref, true)
	primary := g.facts.Primary.Observation
	a.Purged = policy.CheckResultOf(primary.PurgedBeyond(kept.ServerState.Executed))
	if a.Behind, err = gtidset.Subtract(primary.Executed, kept.ServerState.Executed); err == nil {
		a.Errant, err = state.ErrantGTIDs(kept.ServerState.Executed, g.facts.Self.ServerID, primary)
	}
	a.Behind, a.Errant = gtids.Abbreviate(a.Behind), gtids.Abbreviate(a.Errant)
	if err != nil {
		a.Usable = policy.CheckResultOf("", err)
	}
}

func orReason(reasons ...string) string {
	for _, r := range reasons {
		if r != "" {
			return r
		}
	}
	return "the primary was not queried"
}

// PlanRollback is the newest quarantined datadir, which alone is never pruned, and the
// swap that brings it back. What keeps it from going live is an *rollbackError or a
// *datadir.LayoutError. Nothing is touched.
func PlanRollback(p datadir.StagingArea, paths map[string]string, self state.Observation, scattered []string) (datadir.Quarantined, swap.Swap, error) {
	no := func(format string, args ...any) (datadir.Quarantined, swap.Swap, error) {
		return datadir.Quarantined{}, swap.Swap{}, &rollbackError{fmt.Sprintf(format, args...)}
	}
	all, err := p.Quarantined()
	if err != nil {
		return datadir.Quarantined{}, swap.Swap{}, err
	}
	if len(all) == 0 {
		return no("no old datadir found in %s", p.Path(datadir.NameOld))
	}
	k, src := all[0], self.Source()
	switch {
	case k.ServerState == nil:
		return no("old datadir %s has no recorded server state: mysqld was down, or an older resilver release moved it aside", k.ID)
	case k.ServerState.Version != self.Version:
		return no("old datadir %s is from server version %s, but mysqld is now %s", k.ID, k.ServerState.Version, self.Version)
	case src == nil:
		return no("the node has %d replication sources, expected one", len(self.Sources))
	case k.ServerState.Source == "":
		return no("old datadir %s is from an empty server with no replication source", k.ID)
	case k.ServerState.Source != src.Address():
		return no("old datadir %s would replicate from its former source %s, but the source is now %s", k.ID, k.ServerState.Source, src.Address())
	}
	parts, err := layout.ExternalDirs(p, paths, layout.ChannelOf(self))
	if err != nil {
		return k, swap.Swap{}, err
	}
	swap, err := swap.ForRollback(p, k, parts, scattered)
	if err == nil {
		err = layout.CheckTablespaceDirs(self.Flavor, paths, swap.Tablespaces)
	}
	return k, swap, err
}

// checkOldDatadirStartsReadOnly wants the old server to start closed to writers. Nothing can be
// written into its datadir beforehand, as it is into a copy.
func (g *factCollector) checkOldDatadirStartsReadOnly(k datadir.Quarantined) error {
	open, err := datadir.PersistedWritable(k.Ref)
	if err != nil {
		return err
	}
	if open != "" {
		return &rollbackError{fmt.Sprintf("the mysqld-auto.cnf in old datadir %s would start mysqld with %s=OFF", k.ID, open)}
	}
	program, err := g.commandLine(g.area.Live.UID, g.area.Live.GID)
	if err != nil {
		return err
	}
	options, err := g.checker.Machine.OptionFiles(g.ctx, program)
	if err != nil {
		return err
	}
	if !sandbox.ReadOnly(append(options, program.Args...)) && !g.serviceStartsReadOnly() {
		return &rollbackError{"no option file sets super_read_only=ON (MariaDB: read_only=ON), so mysqld would start writable on the old datadir"}
	}
	return nil
}
