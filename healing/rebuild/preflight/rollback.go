package preflight

import (
	"errors"
	"fmt"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/swap"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// asideError says why a quarantined datadir cannot be gone back to.
type asideError struct{ reason string }

func (e *asideError) Error() string { return e.reason }

// aside looks whether the node can go back to the datadir that its last
// rebuild set aside, and what its server would have to fetch.
func (g *gathering) aside() {
	a := &g.f.Aside
	switch {
	case !g.f.Self.Reachable || g.f.Primary == nil:
		a.Fit.Err = orReason(g.f.PrimaryErr, g.f.Self.Err)
		return
	case g.root == "": // place has said why
		a.Fit = g.f.Staging
		return
	}
	kept, _, err := WayTo(g.at, g.variables, g.f.Self, g.scattered)
	if err == nil {
		err = g.comesUpClosed(kept)
	}
	var no *asideError
	var unfit *datadir.PlaceError
	switch {
	case errors.As(err, &no):
		a.Fit = policy.AnswerOf(no.reason, nil)
	case errors.As(err, &unfit):
		a.Fit = policy.AnswerOf(unfit.Reason, nil)
	default:
		a.Fit = policy.AnswerOf("", err)
	}
	if err != nil {
		return
	}
	a.ID, a.Since = kept.ID, state.StampOf(kept.Since)
	g.nextIDOn(kept.Ref, true)
	primary := g.f.Primary.Observation
	a.Purged = policy.AnswerOf(g.sets.GTIDSubtract(g.ctx, primary.Purged, kept.Served.Executed))
	if a.Behind, err = g.sets.GTIDSubtract(g.ctx, primary.Executed, kept.Served.Executed); err == nil {
		a.Own, err = g.sets.GTIDBeyond(g.ctx, kept.Served.Executed, g.f.Self.ServerID, primary)
	}
	a.Behind, a.Own = gtids.Short(a.Behind), gtids.Short(a.Own)
	if err != nil {
		a.Fit = policy.AnswerOf("", err)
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

// WayTo is the newest quarantined datadir, which alone is never pruned, and the
// swap that brings it back. What keeps it from going live is an *asideError or a
// *datadir.PlaceError. Nothing is touched.
func WayTo(p datadir.Place, paths map[string]string, self state.Observation, scattered []string) (datadir.Kept, swap.Swap, error) {
	no := func(format string, args ...any) (datadir.Kept, swap.Swap, error) {
		return datadir.Kept{}, swap.Swap{}, &asideError{fmt.Sprintf(format, args...)}
	}
	all, err := p.Quarantined()
	if err != nil {
		return datadir.Kept{}, swap.Swap{}, err
	}
	if len(all) == 0 {
		return no("no old datadir found in %s", p.Path(datadir.NameOld))
	}
	k, src := all[0], self.Source()
	switch {
	case k.Served == nil:
		return no("old datadir %s has no recorded server state: mysqld was down, or an older resilver release moved it aside", k.ID)
	case k.Served.Version != self.Version:
		return no("old datadir %s is from server version %s, but mysqld is now %s", k.ID, k.Served.Version, self.Version)
	case src == nil:
		return no("the node has %d replication sources, expected one", len(self.Sources))
	case k.Served.Source == "":
		return no("old datadir %s is from an empty server with no replication source", k.ID)
	case k.Served.Source != src.Address():
		return no("old datadir %s would replicate from its former source %s, but the source is now %s", k.ID, k.Served.Source, src.Address())
	}
	parts, err := layout.Outside(p, paths, layout.ChannelOf(self))
	if err != nil {
		return k, swap.Swap{}, err
	}
	swap, err := swap.Returning(p, k, parts, scattered)
	if err == nil {
		err = layout.KnownToServer(self.Flavor, paths, swap.Tablespaces)
	}
	return k, swap, err
}

// comesUpClosed wants the old server to start closed to writers. Nothing can be
// written into its datadir beforehand, as it is into a copy.
func (g *gathering) comesUpClosed(k datadir.Kept) error {
	open, err := datadir.PersistedOpen(k.Ref)
	if err != nil {
		return err
	}
	if open != "" {
		return &asideError{fmt.Sprintf("the mysqld-auto.cnf in old datadir %s would start mysqld with %s=OFF", k.ID, open)}
	}
	program, err := g.program(g.at.Live.UID, g.at.Live.GID)
	if err != nil {
		return err
	}
	options, err := g.s.Machine.OptionFiles(g.ctx, program)
	if err != nil {
		return err
	}
	if !sandbox.ReadOnly(append(options, program.Args...)) && !g.managerCloses() {
		return &asideError{"no option file sets super_read_only=ON (MariaDB: read_only=ON), so mysqld would start writable on the old datadir"}
	}
	return nil
}
