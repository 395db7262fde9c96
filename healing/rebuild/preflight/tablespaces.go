package preflight

import (
	"errors"
	"fmt"
	"strings"

	"resilver/healing/clone/method"
	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/swap"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
)

func (g *factCollector) ownScattered() ([]string, error) {
	if g.last != nil {
		return g.last.KnownExternalTablespaces()
	}
	if g.listings == policy.ListingsRecent {
		paths, err := g.s.tablespaceListing.recent(g.ctx, g.f.Self.ServerUUID, g.s.Server.ExternalTablespaces)
		if !errors.Is(err, errStillListing) {
			return paths, err
		}
	}
	if g.listings != policy.ListingsCurrent {
		if last, err := g.s.LastSeen(); err == nil && !last.ExternalTablespacesAt.IsZero() {
			return last.KnownExternalTablespaces()
		}
	}
	return g.s.Server.ExternalTablespaces(g.ctx)
}

// scatteredThere asks whether the tablespaces of every node that a copy could
// come from can be put at their paths here.
// What a node tells of them may be minutes old. A copy with one in a directory that was not known is
// thrown away, and the next one has it.
func (g *factCollector) scatteredThere() {
	if g.root == "" {
		return // place has said why
	}
	for _, d := range g.f.Donors {
		if d.State == nil || len(d.State.Contents.ExternalTablespaces) == 0 {
			continue
		}
		err := g.placeable(d.State.Contents.ExternalTablespaces)
		var unfit *datadir.LayoutError
		if errors.As(err, &unfit) {
			err = &datadir.LayoutError{Reason: fmt.Sprintf("external tablespaces of %s (%s): %s", d.Node, model.AbbreviateList(d.State.Contents.ExternalTablespaces), unfit.Reason)}
		}
		if err != nil {
			g.f.Staging = obstacle(err)
			return
		}
	}
}

func (g *factCollector) placeable(wanted []string) error {
	err := layout.CheckTablespaceDirs(g.f.Self.Flavor, g.variables, wanted)
	if err == nil {
		_, err = swap.AddTablespaceDirs(g.at, nil, g.scattered, wanted)
	}
	if err != nil {
		return err
	}
	var why []string
	for _, m := range g.s.Methods {
		facts := method.Facts{Flavor: g.f.Self.Flavor, VersionNumber: g.f.Self.VersionNumber, HasExternalTablespaces: true}
		fits, reason := m.Eligible(g.ctx, facts)
		if fits {
			return nil
		}
		why = append(why, reason)
	}
	return &datadir.LayoutError{Reason: strings.Join(why, "; ")}
}
