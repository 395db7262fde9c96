package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (g *evaluator) checkDonors(cs []model.Candidate) {
	g.checkRetention(cs)
	var why, waits []string
	for _, c := range cs {
		if c.Eligible {
			g.pass("donor", c.Name)
			g.pass("donor-not-backuping", c.Name)
			return
		}
		why = append(why, c.Name+": "+strings.Join(c.Reasons, "; "))
		if c.TemporarilyIneligible {
			waits = append(waits, c.Name+": "+strings.Join(c.Reasons, "; "))
		}
	}
	if wrong := InvalidDonorReason(g.in.View, g.in.From); wrong != "" {
		why = append(why, wrong)
	}
	donor := g.require("donor", false, "none", textOrNone(strings.Join(why, " | ")))
	if len(waits) > 0 {
		donor.Hint = "wait for a donor to become eligible, or choose one with `resilver rebuild --from NODE` on " + g.node()
	}
	g.require("donor-not-backuping", len(waits) == 0, listOrNone(waits), strings.Join(waits, " | "))
}

// checkRetention: the copy must have what the primary has purged, or the rebuilt
// replica needs logs that are gone.
func (g *evaluator) checkRetention(cs []model.Candidate) {
	if g.in.Facts == nil {
		return
	}
	worst := CheckResult{Err: "no donor candidate responded"}
	for _, f := range g.in.Facts.Donors {
		if len(cs) > 0 && cs[0].Eligible && f.Node == cs[0].Name {
			worst = f.Purged
			break
		}
		if f.Purged.UnknownReason() == "" {
			worst = f.Purged
			if worst.Problem == "" && g.in.Policy.Donor.Primary != config.PrimaryNever {
				break // one has it, and guard donor says why it cannot give it
			}
		}
	}
	g.fromResult("retention", worst)
}

// InvalidDonorReason says why the donor that the operator chose can never be one,
// whatever its state; empty where it can, or where none was chosen.
func InvalidDonorReason(v state.View, from string) string {
	_, known := v.Nodes[from]
	switch {
	case from == "":
		return ""
	case from == v.Self:
		return from + ": a node cannot be its own donor"
	case !known:
		return from + ": no such node in the cluster; `resilver status` lists the nodes"
	}
	return ""
}

// checkFacts: the guards that only servers and disks can answer.
func (g *evaluator) checkFacts() {
	f := g.in.Facts
	if f == nil {
		return
	}
	g.checkPrimaryAlive()
	if !g.in.Provision { // guard provision covers both
		g.checkErrant()
		g.listLocalObjects()
	}
	g.fromResult("staging-place", f.Staging)
	g.fromResult("starts-read-only", f.StartsReadOnly)
	if guard := g.fromResult("encryption", f.Encrypted); guard.Verdict == model.Fail && f.Rejoin.Crash.Problem != "" && f.Errant.Problem == "" && f.Rejoin.Purged.Problem == "" {
		guard.Hint = withNode(manualRejoinHint, g.node())
	}
	g.fromResult("engines", f.Engines)
	g.fromResult("service", f.Service)
	g.fromResult("source-account", f.Account)
	if !g.in.Drill { // during which this node goes on serving and acknowledging
		g.checkServerID()
		g.checkOfflineBlockers()
		g.checkSemiSync()
	}
	g.checkDiskSpace()
	g.fromResult("memory", f.Memory)
	g.checkVersions()
}

func (g *evaluator) checkPrimaryAlive() {
	const id = "primary-alive"
	switch f := g.in.Facts; {
	case f.PrimaryErr != "":
		g.unknown(id, f.PrimaryErr)
	case f.Primary != nil && f.Primary.State(g.localRole.Primary, g.localRole.Primary).Has(state.RepairUnfinished) && !g.in.Drill: // what it lacks may be nowhere but here
		c := state.Condition{ID: state.RepairAtPrimary, Node: g.localRole.Primary, Quoted: f.Primary.Diagnosis.Detail}
		g.record(id, model.Fail, string(state.RepairUnfinished), c.Detail()).Hint = c.HintOn(g.localRole.Primary)
	case f.Primary != nil:
		o := f.Primary.Observation
		g.require(id, o.Writable(), fmt.Sprintf("reachable %t, writable %t", o.Reachable, o.Writable()), "the primary's sidecar reports that it is not writable")
	default:
		g.unknown(id, "the primary is unknown")
	}
}

// checkErrant: transactions that only this node has stop the rebuild, unless they
// can be archived.
func (g *evaluator) checkErrant() {
	const id = "errant"
	f := g.in.Facts
	set := f.describeErrant()
	if g.in.State.MainCondition().ID == state.DiscardedHistory && f.Errant.UnknownReason() == "" {
		g.pass(id, textOrNone(set)+", discarded by an operator")
		return
	}
	if g.in.State.Has(state.AheadOfSource) && !g.in.Manual && f.Errant.Problem != "" && !state.AllWrittenBy(f.Errant.Problem, f.Self.ServerUUID) {
		g.require(id, false, set, g.node()+" has replicated transactions that its source lacks, so the source may have lost them: "+set).
			Hint = fmt.Sprintf("run `resilver rejoin` on %[1]s to archive them and replicate from %[2]s without them, or promote %[1]s", g.node(), g.localRole.Primary)
		return
	}
	if !g.in.Policy.ArchivesErrant() || f.Errant.UnknownReason() != "" || f.Errant.Problem == "" {
		g.checkNoErrantData()
		return
	}
	const orArchive = "no errant transactions, or all can be archived"
	if why := f.Archive.UnknownReason(); why != "" {
		g.unknown(id, fmt.Sprintf("cannot tell whether %s can be archived: %s", set, why)).Want = orArchive
		return
	}
	guard := g.require(id, f.Archive.Problem == "", set+", to be archived", fmt.Sprintf("%s cannot be archived: %s", set, f.Archive.Problem))
	if guard.Want = orArchive; guard.Verdict != model.Pass && f.ErrantTransactions.Hint != "" {
		guard.Hint = f.ErrantTransactions.Hint
	}
}

// listLocalObjects: objects made on this node alone are not in the copy. They are listed,
// and no obstacle: the old datadir keeps them.
// One that the primary has dropped since the replica broke looks the same, so that a refusal would often be wrong.
func (g *evaluator) listLocalObjects() {
	const id = "local-objects"
	f := g.in.Facts
	switch l := f.LocalObjects; {
	case f.Down != nil:
		g.pass(id, "unknown because mysqld is down; any local objects stay in the old datadir")
	case !l.Checked || l.Err != "":
		g.unknown(id, textOrNone(l.Err))
	default:
		g.pass(id, abbreviateObjects(l.Objects))
	}
}

// checkVersions: a configured method fits this server; where the operator named a
// method, that one. On a series that is new here a drill comes first.
func (g *evaluator) checkVersions() {
	var why []string
	for m, reason := range g.in.Facts.MethodReasons {
		if g.in.Method == "" || g.in.Method == m {
			why = append(why, m+": "+reason)
		}
	}
	slices.Sort(why)
	if len(why) == 0 {
		why = append(why, "not in rebuild.methods")
	}
	value := textOrNone(g.in.cloneMethod())
	if unproven, _ := g.in.Facts.VerifiedSeries.UnverifiedReason(&g.in.Facts.Self); unproven != "" {
		value += "; " + unproven
	}
	if unproven := g.in.drillRequiredReason(); unproven != "" {
		guard := g.require("versions", false, value, unproven+": no drill has passed on "+g.node())
		guard.Hint = "run " + model.DrillHint + " on " + g.node()
		if g.in.State.Is(state.NeedsCopy) { // a drill wants a replica that replicates
			guard.Hint = "run `resilver rebuild --follow` on " + g.node() + "; once that succeeds, later rebuilds are automatic"
		}
		return
	}
	guard := g.require("versions", g.in.cloneMethod() != "", value, strings.Join(why, "; "))
	guard.Want = cmp.Or(g.in.Method, guard.Want)
}
