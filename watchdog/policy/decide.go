package policy

import (
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Decide returns the remedy that the local node needs, such as a rebuild, and whether every guard (safety check) allows
// it. The same input always gives the same decision.
func Decide(in Input, now time.Time) model.Decision {
	// Ignore an expired rebuild lease, so that its donor does not count as busy. This cannot let a second rebuild
	// start: ActiveLease drops a lease only while no Raft leader is known, and checkLease then refuses anyway.
	in.Lease.Lease = in.Lease.ActiveLease()
	switch in.Kind {
	case state.KindRollback:
		return decideRollback(in, now)
	case state.KindRestoreTest:
		return decideRestoreTest(in, now)
	case state.KindRestore:
		return decideRestore(in, now)
	default:
		return decideClone(in, now)
	}
}

// decideClone decides on the kinds of operation that clone a donor. A rebuild may turn out to need a lesser remedy.
func decideClone(in Input, now time.Time) model.Decision {
	localRole := in.LocalRole()
	d := model.Decision{Remedy: chooseRemedy(in)}
	d.Donors = rankDonors(in, localRole, now)
	d.Donor = bestDonor(d.Donors)
	if in.Facts != nil {
		planFromFacts(&d, in, localRole.Primary, now)
	}

	e := evaluator{in: in, now: now, localRole: localRole}
	switch {
	case localRole.Role == state.RolePrimary:
		e.checkRole() // refuses, so no other guard matters
		d.Guards = e.results

	case d.Remedy.Lightweight() || d.Remedy == state.RemedyRepoint:
		e.checkLightweightRemedy()
		if d.Remedy == state.RemedyRepoint {
			e.checkRepoint()
		}
		d.Guards = e.results
		d.Donors = nil
		d.Donor = ""
		d.WouldAct = len(model.Failing(d.Guards)) == 0

	default:
		e.checkClone(d.Donors)
		d.Guards = applyOverrides(e.results, in.Overrides())
		adjustIfNoClone(&d, in, localRole.Primary)
		in.explainRejoinByClone(d.Guards)
		d.WouldAct = d.Remedy == state.RemedyRebuild && len(model.Failing(d.Guards)) == 0 && in.Facts != nil
	}
	return d
}

// chooseRemedy returns how to fix the local node. A node that is to rejoin as a replica with its own data is repointed
// if possible, and otherwise rebuilt. Any other manual request, a drill (a test rebuild) and a wiped datadir always get
// a rebuild. In all other cases, the result is the recovery step that automatic healing has reached for the node's
// fault.
func chooseRemedy(in Input) state.Remedy {
	switch {
	case in.AvoidsClone() && in.Wiped == nil && (in.Manual || in.State.Escalation.Remedy == state.RemedyRepoint):
		return in.rejoinRemedy()
	case in.Manual || in.Kind != state.KindRebuild || in.Wiped != nil:
		return state.RemedyRebuild
	}
	return in.State.Escalation.Remedy
}

// planFromFacts fills in d with how the node would be rebuilt (clone, row repair or flashback), and with the warnings.
// It needs in.Facts, the results of querying the servers.
func planFromFacts(d *model.Decision, in Input, primary string, now time.Time) {
	d.FullyEvaluated = true
	d.Method = in.cloneMethod(d.Donor, primary)
	d.Bytes = in.Facts.DataBytes
	d.Warnings = in.warnings(primary, now)
	d.Unlogged = in.unloggedCondition(primary)
	d.HasErrant = in.Facts.hasErrant()
	d.AlreadyHasRows = in.rowsAlreadyMatch() && len(systemicPeers(in, now)) > 0

	d.RepairRows, d.CopyReason = in.canRepairRows()
	if d.CopyReason != "" {
		d.Warnings = append(d.Warnings, "a full rebuild is needed because row repair is not possible: "+d.CopyReason)
	}

	var whyNot string
	d.Flashback, whyNot = in.canFlashback()
	if whyNot != "" {
		d.Warnings = append(d.Warnings, "a full rebuild is needed: "+whyNot)
	}
}

// checkClone evaluates the safety checks of an operation that clones a donor, in the order that `resilver plan` shows
// them. guardTable says which of them the requested kind has.
func (e *evaluator) checkClone(donors []model.Candidate) {
	e.checkSettings()
	e.checkRole()
	e.checkDrill()
	e.checkFault()
	e.checkCluster()
	e.checkLimits()
	e.checkServer()
	if e.in.Facts == nil || e.in.Facts.serverKnown() {
		e.checkDonors(donors)
		e.checkFacts(donors)
	}
	e.results = slices.DeleteFunc(e.results, func(g model.Guard) bool { return !SpecOf(g.ID).AppliesTo(e.in.Kind) })

	e.checkWipeFirst(donors)
	e.checkProvision()
}

// applyOverrides makes the overridable guards named in ids pass, in place. Each keeps its reason for failing, prefixed
// with a note that it was overridden.
func applyOverrides(guards []model.Guard, ids []string) []model.Guard {
	for i := range guards {
		g := &guards[i]
		if g.Verdict != model.Pass && g.Overridable && slices.Contains(ids, g.ID) {
			g.Verdict = model.Pass
			g.Hint = ""
			g.Reason = "overridden by the operator: " + g.Reason
		}
	}

	return guards
}

// adjustIfNoClone adjusts the decision d if it is for a row repair or a flashback (undoing errant transactions), which
// clone nothing. It waives the safety checks that only a clone needs. If d has no donor, it names the primary as the
// donor.
func adjustIfNoClone(d *model.Decision, in Input, primary string) {
	switch {
	case d.RepairRows:
		d.Guards = waiveCloneGuards(d.Guards, "for row repair")
	case d.Flashback:
		required := []string{"service", "source-account"}
		if in.Facts.Self.Flavor == "mysql" { // a flashback restarts MySQL
			required = append(required, "server-id")
		}
		d.Guards = waiveCloneGuards(d.Guards, "without a clone", required...)
	default:
		return
	}

	// Every lease names a donor, even if nothing is cloned.
	if d.Donor == "" {
		d.Donor, d.Method = primary, in.cloneMethod(primary, primary)
	}
}

// waiveCloneGuards turns the safety checks that only a clone needs into passed ones, in place. It leaves those in
// requiredIDs alone. A waived check keeps its reason for failing, prefixed with "not needed" and qualifier, such as
// "for row repair". If a row repair then fails, the checks are evaluated again before cloning starts.
func waiveCloneGuards(guards []model.Guard, qualifier string, requiredIDs ...string) []model.Guard {
	for i := range guards {
		g := &guards[i]
		if g.Verdict != model.Pass && SpecOf(g.ID).OnlyForCopy && !slices.Contains(requiredIDs, g.ID) {
			g.Verdict = model.Pass
			g.Hint = ""
			g.Reason = "not needed " + qualifier + ": " + g.Reason
		}
	}

	return guards
}
