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

func (g *factCollector) listExternalTablespaces() ([]string, error) {
	if g.lastSeen != nil {
		return g.lastSeen.KnownExternalTablespaces()
	}
	if g.listings == policy.ListingsRecent {
		paths, err := g.checker.tablespaceListing.recent(g.ctx, g.facts.Self.ServerUUID, g.checker.Server.ExternalTablespaces)
		if !errors.Is(err, errStillListing) {
			return paths, err
		}
	}
	if g.listings != policy.ListingsCurrent {
		if last, err := g.checker.LastSeen(); err == nil && !last.ExternalTablespacesAt.IsZero() {
			return last.KnownExternalTablespaces()
		}
	}
	return g.checker.Server.ExternalTablespaces(g.ctx)
}

// checkDonorTablespaces asks whether the tablespaces of every node that a copy could
// come from can be put at their paths here.
// What a node tells of them may be minutes old. A copy with one in a directory that was not known is
// thrown away, and the next one has it.
func (g *factCollector) checkDonorTablespaces() {
	if g.datadirPath == "" {
		return // place has said why
	}
	for _, d := range g.facts.Donors {
		if d.State == nil || len(d.State.Contents.ExternalTablespaces) == 0 {
			continue
		}
		err := g.checkTablespacePaths(d.State.Contents.ExternalTablespaces)
		var unfit *datadir.LayoutError
		if errors.As(err, &unfit) {
			err = &datadir.LayoutError{Reason: fmt.Sprintf("external tablespaces of %s (%s): %s", d.Node, model.AbbreviateList(d.State.Contents.ExternalTablespaces), unfit.Reason)}
		}
		if err != nil {
			g.facts.Staging = stagingResult(err)
			return
		}
	}
}

func (g *factCollector) checkTablespacePaths(wanted []string) error {
	err := layout.CheckTablespaceDirs(g.facts.Self.Flavor, g.pathVariables, wanted)
	if err == nil {
		_, err = swap.AddTablespaceDirs(g.area, nil, g.externalTablespaces, wanted)
	}
	if err != nil {
		return err
	}
	var why []string
	for _, m := range g.checker.Methods {
		facts := method.Facts{Flavor: g.facts.Self.Flavor, VersionNumber: g.facts.Self.VersionNumber, HasExternalTablespaces: true}
		fits, reason := m.Eligible(g.ctx, facts)
		if fits {
			return nil
		}
		why = append(why, reason)
	}
	return &datadir.LayoutError{Reason: strings.Join(why, "; ")}
}
