package policy

import (
	"fmt"
	"slices"
	"sort"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// rankDonors evaluates every other node as the donor of a clone, and returns them best first. If the operator chose a
// donor, only that node is evaluated, by the same rules. A donor that recently made a clone fail is ineligible for a
// while, but a manual rebuild may use it if no other is eligible.
func rankDonors(in Input, localRole state.RoleVerdict, now time.Time) []model.Candidate {
	candidates := evaluateDonors(in, localRole, now, true)
	if in.Manual && !slices.ContainsFunc(candidates, func(c model.Candidate) bool { return c.Eligible }) {
		candidates = evaluateDonors(in, localRole, now, false)
	}
	return candidates
}

// bestDonor returns the first of the ranked candidates, or "" if none is eligible.
func bestDonor(ranked []model.Candidate) string {
	if len(ranked) > 0 && ranked[0].Eligible {
		return ranked[0].Name
	}
	return ""
}

// evaluateDonors evaluates the other nodes as donors, or only the one that the operator chose, and returns them best
// first. If applyBackoff is set, a donor that recently made a clone fail is rejected, unless the operator chose it.
func evaluateDonors(in Input, localRole state.RoleVerdict, now time.Time, applyBackoff bool) []model.Candidate {
	facts := map[string]DonorFacts{}
	if in.Facts != nil {
		for _, donor := range in.Facts.Donors {
			facts[donor.Node] = donor
		}
	}

	var candidates []model.Candidate
	for _, name := range in.View.Names() {
		if name == in.View.Self || (in.From != "" && name != in.From) {
			continue
		}
		eval := donorEvaluation{in: in, now: now, primary: localRole.Primary}
		if applyBackoff && in.From != name {
			eval.checkBackoff(name)
		}
		candidates = append(candidates, eval.evaluate(in.View.Nodes[name], facts[name]))
	}

	applyPrimaryDonorPolicy(in, candidates, localRole.Primary)
	sort.SliceStable(candidates, func(i, j int) bool {
		if candidates[i].Eligible != candidates[j].Eligible {
			return candidates[i].Eligible
		}
		return candidates[i].Score > candidates[j].Score
	})
	return candidates
}

// applyPrimaryDonorPolicy marks the primary as ineligible among the donor candidates if the configuration key
// donor.primary requires that. With "never", it is always ineligible. With "last-resort", it is ineligible while a
// replica is eligible, or while resilver still waits for one to become eligible. An operator's choice of donor
// overrides "last-resort". The primary is also ineligible if cloning it would block its DDL throughout.
func applyPrimaryDonorPolicy(in Input, candidates []model.Candidate, primary string) {
	rule := in.Policy.Donor.Primary
	if rule == config.PrimaryNever && in.predatesRestore() {
		rule = config.PrimaryLastResort // at first no other node has the restored data
	}

	replica := ""
	for _, c := range candidates {
		worthWaiting := c.TemporarilyIneligible && !in.DonorWaitExpired
		if c.Name != primary && (c.Eligible || worthWaiting) {
			replica = c.Name
		}
	}

	blockedDDL := in.blockedDDLReason(primary)
	for i := range candidates {
		if candidates[i].Name != primary {
			continue
		}
		switch {
		case rule == config.PrimaryNever:
			candidates[i].Eligible = false
			candidates[i].TemporarilyIneligible = false
			candidates[i].Unsuitable = true
			candidates[i].Reasons = append(candidates[i].Reasons, "is the primary (donor.primary: never)")
		case rule == config.PrimaryLastResort && replica != "" && in.From == "":
			candidates[i].Eligible = false
			candidates[i].Reasons = append(candidates[i].Reasons,
				fmt.Sprintf("is the primary, which is the donor of last resort; %s is preferred", replica))
		case blockedDDL != "":
			candidates[i].Eligible = false
			candidates[i].TemporarilyIneligible = false
			candidates[i].Unsuitable = true
			candidates[i].Reasons = append(candidates[i].Reasons, blockedDDL)
		}
	}
}

// InvalidDonorReason returns why the donor that the operator chose can never be one, whatever its state. It returns
// "" if the choice is valid or there is none.
func InvalidDonorReason(view state.View, from string) string {
	_, known := view.Nodes[from]
	switch {
	case from == "":
		return ""
	case from == view.Self:
		return from + ": a node cannot be its own donor"
	case view.IsArbiter(from):
		return from + ": an arbiter has no data"
	case !known:
		return from + ": no such node in the cluster; `resilver status` lists the nodes"
	}

	return ""
}

// busyReason describes the node's part in the current rebuild, or returns "" if it has none.
func busyReason(leases model.ConsensusState, node string) string {
	switch {
	case leases.Lease == nil:
		return ""
	case leases.Lease.Donor == node:
		return fmt.Sprintf("is BACKUPING for %s", leases.Lease.Holder)
	case leases.Lease.Holder == node && leases.Lease.Kind() == state.KindRestart:
		return "is being restarted"
	case leases.Lease.Holder == node:
		return "is being rebuilt"
	}

	return ""
}

// DonorNeedsRepair reports whether a donor is known to have wrong rows. A clone would copy those rows, and would delay
// their repair on the donor.
func DonorNeedsRepair(donor state.State) bool {
	return slices.ContainsFunc(donor.Blockers(state.Donate), func(c state.Condition) bool {
		return c.Is(state.RowFault) || c.ID == state.RowsDiffer
	})
}

// cloneStartedBytes is the traffic from which a clone counts as started. Logging in alone transfers some bytes.
const cloneStartedBytes = 1 << 20

// donorBackoff returns until when a donor is not used, and why. The backoff is 30 minutes after a clone that failed
// because of the donor, or one minute if the fault was transient. It doubles with each consecutive failure, and a
// successful clone resets it.
func donorBackoff(history []model.Record, donor string) (until time.Time, reason string) {
	failures := 0
	for _, rec := range slices.Backward(history) { // oldest first
		base, limit := 30*time.Minute, 24*time.Hour
		switch {
		case rec.Donor != donor || rec.Method == model.MethodRepair:
			continue
		case rec.Outcome == model.Healed || rec.Outcome == model.Passed:
			until = time.Time{}
			reason = ""
			failures = 0
		case rec.DonorFaultTransient && rec.Bytes >= cloneStartedBytes:
			// The clone itself may be what crashes the donor, so let the backoff grow to 24 hours.
			base = time.Minute
		case rec.DonorFaultTransient:
			base, limit = time.Minute, 10*time.Minute
		}
		if rec.DonorFault == "" {
			continue
		}

		backoff := min(base<<min(failures, 12), limit)
		if end := rec.Ended.Add(backoff); end.After(until) {
			until = end
			reason = rec.DonorFault
		}
		failures++
	}

	return until, reason
}

// lastRebuildFailedWith reports whether the local node's last rebuild failed with this donor, in which case any other
// eligible donor is preferred. Drills (test rebuilds) are ignored, whether they passed or failed.
func lastRebuildFailedWith(in Input, donor string) bool {
	for _, rec := range in.Lease.History {
		isRebuild := rec.Kind().NeedsDonor() && rec.Kind().ReplacesData()
		if rec.Node == in.View.Self && !rec.Ended.IsZero() && isRebuild {
			return rec.Donor == donor && rec.Outcome == model.Failed
		}
	}
	return false
}

// donorScore rates a donor from 0 to 200. It prefers replicas, then the same zone, then low lag.
func donorScore(s state.State, sameZone bool) float64 {
	if s.Role == state.RolePrimary {
		return 1
	}
	score := 100 / (1 + s.Lag.Behind.Seconds())
	if sameZone {
		score += 100
	}
	return score
}
