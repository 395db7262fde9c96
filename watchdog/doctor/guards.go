package doctor

import (
	"cmp"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// operatorChoiceGuards are guards by which an operator keeps a node from being healed.
var operatorChoiceGuards = []string{"node-excluded", "paused"}

// rootCauseGuards are guards that leave much unknown where they do not pass.
var rootCauseGuards = []string{"role-known", "server", "primary-alive"}

// measuredGuards are guards whose reason does not say what was seen.
var measuredGuards = []string{"keep-serving", "single-source", "not-delayed", "same-filters", "primary-alive", "semi-sync", "versions", "disk-space"}

// PlanRebuild evaluates the rebuild that an operator would request for a server. A drill would leave out the guards
// that protect the node's clients.
func PlanRebuild(server state.Observation, wasPrimary bool, evaluate func(policy.RebuildRequest) model.Decision) model.Decision {
	noSource := server.Reachable && len(server.Sources) == 0
	decision := evaluate(policy.RebuildRequest{Manual: true, Provision: noSource})

	// A former primary may hold the only copy of its last writes, so nothing may suggest that it should be empty.
	if noSource && wasPrimary && !canProvision(decision.Guards) {
		return evaluate(policy.RebuildRequest{Manual: true, Rejoin: true})
	}
	return decision
}

func canProvision(guards []model.Guard) bool {
	return slices.ContainsFunc(guards, func(g model.Guard) bool { return g.ID == "provision" && g.Verdict == model.Pass })
}

// addGuards judges what a rebuild's guards say of a node that is asked for one now.
// Where one cause leaves much unknown, that is reported once.
func (f *Findings) addGuards(node string, all []model.Guard, skip ...string) {
	cause := slices.IndexFunc(all, func(g model.Guard) bool { return g.Verdict != model.Pass && slices.Contains(rootCauseGuards, g.ID) })
	waits := slices.ContainsFunc(all, func(g model.Guard) bool { return g.ID == "donor-not-backuping" && g.Verdict == model.Fail })
	said := map[string]bool{}
	for _, g := range all {
		switch {
		case slices.Contains(skip, g.ID):
		case g.Verdict == model.Pass:
			f.Pass(g.ID, "%s", g.Value)
		case said[g.Reason], g.ID == "donor" && waits:
		case g.Verdict == model.Unknown && cause >= 0 && !slices.Contains([]string{all[cause].ID, "server", "lease"}, g.ID):
		case policy.ClearsAutomatically(g), slices.Contains(operatorChoiceGuards, g.ID):
			said[g.Reason] = true
			f.Warn(g.ID, g.Reason, cmp.Or(g.Hint, guardHint(g.ID, node)))
		default:
			said[g.Reason] = true
			text := g.Reason
			if g.Verdict == model.Unknown {
				text = "could not be checked: " + text
			} else if slices.Contains(measuredGuards, g.ID) {
				text += " (" + g.Value + "; required: " + g.Want + ")"
			}
			cure := cmp.Or(hintOverrides[g.ID], g.Hint, guardHint(g.ID, node))
			if g.ID == "lease" {
				cure = noQuorumHint
			}
			f.Fail(g.ID, text, cure)
		}
	}
}

// hintOverrides are cures that can say more than the manual, beside what was found.
var hintOverrides = map[string]string{
	"donor":        "fix the problem reported for one of the donor candidates; run `resilver doctor` on that node for details",
	"keep-serving": "heal the other nodes, or lower policy.keep_serving",
}

// noQuorumHint is against a lease of which nothing is known.
const noQuorumHint = "start the unreachable sidecars to restore quorum (a majority of all nodes); if most hosts are permanently lost, see `resilver node remove --help`"

// guardHint is what ends a guard's refusal, or more.
func guardHint(id, node string) string {
	return cmp.Or(hintOverrides[id], policy.GuardHintForNode(id, node))
}

// checkCloneSize is the one limit that an operator's rebuild passes by.
func (f *Findings) checkCloneSize(node string, bytes, limit int64) {
	if limit > 0 && bytes > limit {
		f.Fail("size", "a clone would exceed policy.max_bytes, so resilver will not rebuild "+node+" automatically", guardHint("size", node))
	}
}
