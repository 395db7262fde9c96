package policy

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// WipeFacts is what only a rebuild that wipes first must know.
type WipeFacts struct {
	Bytes  int64       // that the live data take on the datadir's file system
	Layout CheckResult // why removing them would take too much with them
	Login  CheckResult // why its login at the source did not succeed
}

// Overrides are the overridden guards; on a wiped node also those that protect data
// which are no longer there. The breaker is not among them: it opened for what
// happened since.
func (in Input) Overrides() []string {
	if in.Wiped == nil {
		return in.Override
	}
	return append(slices.Clone(in.Override), "keep-serving", "budget-node", "budget-cluster", "cooldown", "size")
}

// checkWipeFirst guards the one kind of rebuild that may leave this node without
// data. It cannot be overridden, and what is not known fails it.
// It does not ask whether old data and copy would both fit: the operator's word is enough.
func (g *evaluator) checkWipeFirst(cs []model.Candidate) {
	if !g.in.WipeFirst {
		return
	}
	const id = "wipe-first"
	f := g.in.Facts
	if f == nil {
		return
	}
	if why := g.wipeBlocker(f); why != "" {
		g.require(id, false, "refused", why)
		return
	}
	healthy, not := g.nodesWithCompleteData()
	donor := slices.IndexFunc(cs, func(c model.Candidate) bool { return c.Eligible })
	why := ""
	switch {
	case len(healthy) < 2:
		why = "fewer than two other nodes report that they are healthy with complete data: " + listOrNone(healthy)
	case !slices.Contains(healthy, g.localRole.Primary):
		why = fmt.Sprintf("the primary %s does not report that it is healthy with complete data", textOrNone(g.localRole.Primary))
	case donor < 0 || !slices.Contains(healthy, cs[donor].Name):
		why = "no eligible donor reports that it is healthy with complete data"
	}
	if why != "" && len(not) > 0 {
		why += "; " + strings.Join(not, "; ")
	}
	g.require(id, why == "", strings.Join(healthy, ", ")+" are healthy with complete data", why)
}

// wipeBlocker is why this node's data may not be removed; empty where they may.
func (g *evaluator) wipeBlocker(f *Facts) string {
	attached := g.attachedReplicas()
	switch {
	case !g.in.Manual || g.in.Drill || g.in.Rollback:
		return "--wipe-first requires a manual rebuild"
	case g.in.Wiped != nil:
		return g.in.Wiped.Condition().Message() + "; run `resilver rebuild` on " + g.node() + " without --wipe-first"
	case f.Down != nil || !f.Self.Reachable:
		return "mysqld is not responding, so resilver cannot check for data that exists only on " + g.node()
	case g.localRole.Role != state.RoleReplica:
		return g.node() + " is not confirmed to be a replica: " + g.localRole.Why
	case g.in.Recheck != nil && (f.SpaceErr != "" || f.availableBytes(g.in.RebuildRequest) < f.RequiredBytes): // guard disk-space is not asked of a closed server
		return "there would not be enough space for the clone"
	case f.Self.Writable():
		return g.node() + " is writable"
	case len(attached) > 0:
		return "other servers replicate from " + g.node() + ": " + strings.Join(attached, ", ")
	}
	why, _ := firstProblem(
		namedCheck{"errant transactions that would be lost", f.Errant},
		namedCheck{"objects that exist only on " + g.node() + " and would be lost", CheckResult{Checked: f.LocalObjects.Checked, Err: f.LocalObjects.Err, Problem: strings.Join(f.LocalObjects.Objects, ", ")}},
		namedCheck{"datadir layout", f.Wipe.Layout},
		namedCheck{"replication login", f.Wipe.Login})
	return why
}

// nodesWithCompleteData are the other nodes that have all data and serve them, by what their own sidecars
// answered just now; not says why each of the rest does not count.
func (g *evaluator) nodesWithCompleteData() (healthy, not []string) {
	for _, d := range g.in.Facts.Donors {
		why := "did not respond: " + textOrNone(d.Err)
		if d.State != nil && d.Err == "" { // it must have all of the primary's now
			why = d.State.State(d.Node, g.localRole.Primary).WhyNot(state.HoldOnlyCopy | state.CountAsServing)
		}
		switch {
		case d.Node == g.in.View.Self:
		case why == "":
			healthy = append(healthy, d.Node)
		default:
			not = append(not, d.Node+": "+why)
		}
	}
	return healthy, not
}

// availableBytes is what will be free for the copy: with the live data's bytes, where they
// are removed first.
func (f *Facts) availableBytes(w RebuildRequest) int64 {
	if w.WipeFirst && f.SpaceAt == "" {
		return f.FreeBytes + f.Wipe.Bytes
	}
	return f.FreeBytes
}
