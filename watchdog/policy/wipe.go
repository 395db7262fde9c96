package policy

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// WipeFacts holds the facts that only --wipe-first needs.
type WipeFacts struct {
	Bytes  int64       // size of the live data on the datadir's file system
	Layout CheckResult // why removing the data would remove other files too
	Login  CheckResult // why the test login to the source failed
}

// checkWipeFirst requires, for `rebuild --wipe-first`, that removing the local data before the clone loses nothing. At
// least two other nodes, including the primary and the donor, must be healthy with complete data. This is the only kind
// of rebuild that can leave the node without data, so the check cannot be overridden, and anything unknown fails it. It
// does not ask whether the wipe is needed to make space: the operator's request is enough.
func (e *evaluator) checkWipeFirst(candidates []model.Candidate) {
	if !e.in.WipeFirst {
		return
	}

	const id = "wipe-first"
	facts := e.in.Facts
	if facts == nil {
		return
	}

	if reason := e.wipeBlocker(facts); reason != "" {
		e.require(id, false, "refused", reason)
		return
	}

	healthy, rejected := e.nodesWithCompleteData()
	donor := slices.IndexFunc(candidates, func(c model.Candidate) bool { return c.Eligible })
	reason := ""
	switch {
	case len(healthy) < 2:
		reason = "fewer than two other nodes report that they are healthy with complete data: " + listOrNone(healthy)
	case !slices.Contains(healthy, e.localRole.Primary):
		reason = fmt.Sprintf("the primary %s does not report that it is healthy with complete data", textOrNone(e.localRole.Primary))
	case donor < 0 || !slices.Contains(healthy, candidates[donor].Name):
		reason = "no eligible donor reports that it is healthy with complete data"
	}

	if reason != "" && len(rejected) > 0 {
		reason += "; " + strings.Join(rejected, "; ")
	}

	e.require(id, reason == "", strings.Join(healthy, ", ")+" are healthy with complete data", reason)
}

// wipeBlocker returns why the local node's data may not be removed, or "" if it may.
func (e *evaluator) wipeBlocker(facts *Facts) string {
	attached := e.attachedReplicas()
	switch {
	case !e.in.Manual || e.in.Kind != state.KindRebuild:
		return "--wipe-first requires a manual rebuild"
	case e.in.Wiped != nil:
		return e.in.Wiped.Condition().Message() + "; run `resilver rebuild` on " + e.node() + " without --wipe-first"
	case e.in.Lease.Restore.Keeps(e.node()) && !slices.Contains(e.in.Override, "local-objects"):
		return e.node() + " has the one copy of the data from before the restore that resilver keeps; " +
			"save what you need of it, then run `" + e.in.operatorRequest().overriding("local-objects").QuotedCommand() + "`"
	case facts.Down != nil || !facts.Self.Reachable:
		return "resilver cannot query mysqld to check for data that exists only on " + e.node()
	case e.localRole.Role != state.RoleReplica:
		return e.node() + " is not confirmed to be a replica: " + e.localRole.Why
	case e.in.Recheck != nil && (facts.SpaceErr != "" || facts.availableBytes(e.in.RebuildRequest) < facts.RequiredBytes):
		// The disk-space guard is not evaluated again once the server is offline.
		return "there would not be enough space for the clone"
	case facts.Self.Writable():
		return e.node() + " is writable"
	case len(attached) > 0:
		return "other servers replicate from " + e.node() + ": " + strings.Join(attached, ", ")
	}

	localObjects := CheckResult{
		Checked: facts.LocalObjects.Checked,
		Err:     facts.LocalObjects.Err,
		Problem: strings.Join(facts.LocalObjects.Objects, ", "),
	}
	reason, _ := firstProblem(
		namedCheck{"errant transactions that would be lost", facts.Errant},
		namedCheck{"objects that exist only on " + e.node() + " and would be lost", localObjects},
		namedCheck{"datadir layout", facts.Wipe.Layout},
		namedCheck{"replication login", facts.Wipe.Login})
	return reason
}

// nodesWithCompleteData returns the other nodes whose sidecars have just confirmed that they are in service and
// have all of the primary's data. rejected explains why each remaining node does not count.
func (e *evaluator) nodesWithCompleteData() (healthy, rejected []string) {
	for _, donor := range e.in.Facts.Donors {
		reason := "did not respond: " + textOrNone(donor.Err)
		if donor.State != nil && donor.Err == "" {
			reason = donor.State.State(donor.Node, e.localRole.Primary).WhyNot(state.HoldOnlyCopy | state.CountAsServing)
		}
		switch {
		case donor.Node == e.in.View.Self:
		case reason == "":
			healthy = append(healthy, donor.Node)
		default:
			rejected = append(rejected, donor.Node+": "+reason)
		}
	}

	return healthy, rejected
}
