package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// Upgrade describes a cluster whose data nodes run different release series of the server. That is a stage of every
// major upgrade, so it does not make the cluster degraded.
type Upgrade struct {
	Series    string   `json:"series" api:"public"`           // the newest one, such as 11.8
	Upgraded  []string `json:"upgraded" api:"always,public"`  // the nodes that run it
	Remaining []string `json:"remaining" api:"always,public"` // the nodes that run an older one
	Summary   string   `json:"summary" api:"public"`
	Next      string   `json:"next" api:"public"`
	// WayBack says how to return to the primary's release series, or that this is no longer possible.
	WayBack string `json:"way_back" api:"always,public"`
}

// UpgradeOf returns the stage of a major upgrade, or nil if all nodes with a known version run one release series. A node
// that is down counts with the version that it last reported. record is nil if no primary is recorded.
func UpgradeOf(view state.View, record *state.PrimaryRecord) *Upgrade {
	var primary string
	if record != nil {
		primary = record.Node
	}

	seriesOf := func(name string) int { return series.Of(view.Nodes[name].Version) }
	known := view.NamesWhere(func(name string, _ state.NodeView) bool { return seriesOf(name) != 0 })
	if len(known) == 0 {
		return nil
	}

	newestNode := slices.MaxFunc(known, func(a, b string) int { return cmp.Compare(seriesOf(a), seriesOf(b)) })
	newest, flavor := seriesOf(newestNode), view.Nodes[newestNode].Flavor
	nameOf := func(number int) string { return series.Name(flavor, number*100) }

	u := &Upgrade{Series: series.Format(newest)}
	var remaining []string // with their series
	for _, name := range known {
		switch {
		case view.Nodes[name].Flavor != flavor: // no upgrade leads from one to the other; doctor reports it
			return nil
		case seriesOf(name) == newest:
			u.Upgraded = append(u.Upgraded, name)
		default:
			u.Remaining = append(u.Remaining, name)
			remaining = append(remaining, name+" ("+series.Format(seriesOf(name))+")")
		}
	}
	if len(u.Remaining) == 0 {
		return nil
	}
	u.Summary = fmt.Sprintf("%s runs on %s; not upgraded yet: %s", nameOf(newest), strings.Join(u.Upgraded, ", "), strings.Join(remaining, ", "))

	replicasLeft := slices.DeleteFunc(slices.Clone(u.Remaining), func(name string) bool { return name == primary })
	upgradeReplicas := "upgrade mysqld on " + strings.Join(replicasLeft, ", then on ") + " to " + nameOf(newest)
	switch seriesOf(primary) {
	case 0:
		u.Next = "upgrade no other node until the cluster has a primary"
		return u
	case newest:
		u.Summary += "; an older replica may fail to replicate from the primary " + primary + ", and cannot be rebuilt from it"
		u.Next = upgradeReplicas + " now"
		u.WayBack = "none except a restore, because the primary " + primary + " runs " + nameOf(newest)
	default:
		u.Next = upgradeReplicas + ", but not yet on the primary " + primary
		if len(replicasLeft) == 0 {
			u.Next = "run `resilver switch --override series` on any data node, then upgrade mysqld on " + primary
		}
		newer := view.NamesWhere(func(name string, _ state.NodeView) bool { return seriesOf(name) > seriesOf(primary) })
		u.WayBack = fmt.Sprintf("on %s, install %s again with an empty datadir, then run `resilver install --provision`",
			strings.Join(newer, ", then on "), nameOf(seriesOf(primary)))
	}

	// The upgrade of one node ends before that of the next begins.
	unfinished := view.NamesWhere(func(_ string, n state.NodeView) bool { return n.ReportedState().Has(state.UpgradeSkipped) })
	if len(unfinished) > 0 {
		u.Next = "run `mariadb-upgrade --force` on " + strings.Join(unfinished, " and on ") + "; then " + u.Next
	}
	u.Next += " (docs/upgrade.md)"
	return u
}
