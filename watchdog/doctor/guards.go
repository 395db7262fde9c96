package doctor

import (
	"cmp"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// operatorChoiceGuards are the safety checks that fail because an operator has turned healing off.
var operatorChoiceGuards = []string{"node-excluded", "paused"}

// rootCauseGuards are the safety checks that leave many others unknown if they do not pass.
var rootCauseGuards = []string{"role-known", "server", "primary-alive"}

// measuredGuards are the safety checks whose reason does not include the observed value.
var measuredGuards = []string{"keep-serving", "single-source", "not-delayed", "same-filters", "primary-alive", "semi-sync", "versions", "disk-space"}

// PlanRebuild decides whether an operator could rebuild the server now, so that doctor can report the safety checks. It
// builds a request for a manual rebuild, and returns what the function evaluate decides for it. If the server has no
// replication source, the request is to provision it: to turn an empty server into a replica. If that is not allowed
// and the server was the primary, the request is to rejoin as a replica. The request is never for a test rebuild
// (drill), which would leave out the checks that protect the node's clients.
func PlanRebuild(server state.Observation, wasPrimary bool, evaluate func(policy.RebuildRequest) model.Decision) model.Decision {
	noSource := server.Reachable && len(server.Sources) == 0
	request := policy.RebuildRequest{Manual: true}
	if noSource {
		request.Kind = state.KindProvision
	}
	decision := evaluate(request)

	// Provisioning requires an empty server. A former primary may hold the only copy of its last writes, so doctor must
	// not suggest emptying it.
	if noSource && wasPrimary && !canProvision(decision.Guards) {
		return evaluate(policy.RebuildRequest{Manual: true, Rejoin: true})
	}
	return decision
}

// canProvision reports whether the safety check "provision" has passed, which allows turning an empty server into a
// replica.
func canProvision(guards []model.Guard) bool {
	return slices.ContainsFunc(guards, func(g model.Guard) bool { return g.ID == "provision" && g.Verdict == model.Pass })
}

// addGuards adds a finding for each safety check (guard) of a rebuild, except those with an ID in skip. Checks that
// fail for the same reason share one finding. A check is left out if its result is unknown only because a more basic
// check failed.
func (f *Findings) addGuards(node string, guards []model.Guard, skip ...string) {
	rootCause := slices.IndexFunc(guards, func(g model.Guard) bool {
		return g.Verdict != model.Pass && slices.Contains(rootCauseGuards, g.ID)
	})
	donorsBusy := slices.ContainsFunc(guards, func(g model.Guard) bool {
		return g.ID == "donor-not-backuping" && g.Verdict == model.Fail
	})
	isConsequence := func(g model.Guard) bool {
		if g.ID == "donor" && donorsBusy {
			return true
		}
		return g.Verdict == model.Unknown && rootCause >= 0 && !slices.Contains([]string{guards[rootCause].ID, "server", "lease"}, g.ID)
	}

	reportedReasons := map[string]bool{}
	for _, g := range guards {
		if slices.Contains(skip, g.ID) {
			continue
		}
		if g.Verdict == model.Pass {
			f.Pass(g.ID, "%s", g.Value)
			continue
		}
		if reportedReasons[g.Reason] || isConsequence(g) {
			continue
		}

		reportedReasons[g.Reason] = true
		f.addFailingGuard(node, g)
	}
}

// addFailingGuard adds a finding for the guard g, a safety check of a rebuild that does not pass. The finding is a
// warning if the check will pass again automatically, or fails because of an operator's choice. Otherwise the finding
// is a failure.
func (f *Findings) addFailingGuard(node string, g model.Guard) {
	if policy.ClearsAutomatically(g) || slices.Contains(operatorChoiceGuards, g.ID) {
		f.Warn(g.ID, g.Reason, cmp.Or(g.Hint, guardHint(g.ID, node)))
		return
	}

	text := g.Reason
	if g.Verdict == model.Unknown {
		text = "could not be checked: " + text
	} else if slices.Contains(measuredGuards, g.ID) {
		text += " (" + g.Value + "; required: " + g.Want + ")"
	}

	hint := cmp.Or(hintOverrides[g.ID], g.Hint, guardHint(g.ID, node))
	if g.ID == "lease" {
		hint = noQuorumHint
	}
	f.Fail(g.ID, text, hint)
}

// hintOverrides replace the general hints of some safety checks with ones that refer to doctor's output.
var hintOverrides = map[string]string{
	"donor":        "fix the problem reported for one of the donor candidates; run `resilver doctor` on that node for details",
	"keep-serving": "heal the other nodes, or lower policy.keep_serving",
}

// noQuorumHint is the hint for a failed "lease" check.
const noQuorumHint = "start the unreachable sidecars to restore quorum (a majority of all nodes); if most hosts are permanently lost, see `resilver node remove --help`"

// guardHint says how to fix a failed safety check on node.
func guardHint(id, node string) string {
	return cmp.Or(hintOverrides[id], policy.GuardHintForNode(id, node))
}

// checkCloneSize adds a failure if a clone of the given size in bytes would exceed limit. limit is the value of the
// configuration key policy.max_bytes, or 0 for no limit. Only automatic rebuilds obey the limit. It needs this check of
// its own, because the other safety checks that doctor reports are those of a manual rebuild.
func (f *Findings) checkCloneSize(node string, bytes, limit int64) {
	if limit > 0 && bytes > limit {
		f.Fail("size", "a clone would exceed policy.max_bytes, so resilver will not rebuild "+node+" automatically", guardHint("size", node))
	}
}
