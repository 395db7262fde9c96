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

// rankDonors says of every other node whether it can be copied from, best
// first; where the operator chose one, of that alone, by the same rules. One that
// is left alone for an earlier fault serves where an operator asks for the
// rebuild and no other fits.
func rankDonors(in Input, ownRole state.RoleVerdict, now time.Time) []model.Candidate {
	out := evaluateDonors(in, ownRole, now, true)
	if in.Manual && !slices.ContainsFunc(out, func(c model.Candidate) bool { return c.Eligible }) {
		out = evaluateDonors(in, ownRole, now, false)
	}
	return out
}

// evaluateDonors judges them; faults says that earlier ones count.
func evaluateDonors(in Input, ownRole state.RoleVerdict, now time.Time, faults bool) []model.Candidate {
	facts := map[string]DonorFacts{}
	if in.Facts != nil {
		for _, d := range in.Facts.Donors {
			facts[d.Node] = d
		}
	}
	var out []model.Candidate
	for _, name := range in.View.Names() {
		if name == in.View.Self || (in.From != "" && name != in.From) {
			continue
		}
		w := donorEvaluation{in: in, now: now, primary: ownRole.Primary}
		if faults && in.From != name {
			w.checkBackoff(name)
		}
		out = append(out, w.evaluate(in.View.Nodes[name], facts[name]))
	}
	applyPrimaryDonorPolicy(in, out, ownRole.Primary)
	sort.SliceStable(out, func(i, j int) bool {
		if out[i].Eligible != out[j].Eligible {
			return out[i].Eligible
		}
		return out[i].Score > out[j].Score
	})
	return out
}

// applyPrimaryDonorPolicy applies donor.primary: the primary is no donor while a
// replica fits, or merely has to be waited for, which nobody does for ever.
func applyPrimaryDonorPolicy(in Input, cs []model.Candidate, primary string) {
	replica := ""
	for _, c := range cs {
		if c.Name != primary && (c.Eligible || c.TemporarilyIneligible && !in.DonorWaitExpired) {
			replica = c.Name
		}
	}
	for i := range cs {
		if cs[i].Name != primary {
			continue
		}
		switch {
		case in.Policy.Donor.Primary == config.PrimaryNever:
			cs[i].Eligible, cs[i].TemporarilyIneligible = false, false
			cs[i].Reasons = append(cs[i].Reasons, "is the primary (donor.primary: never)")
		case in.Policy.Donor.Primary == config.PrimaryLastResort && replica != "" && in.From == "":
			cs[i].Eligible = false
			cs[i].Reasons = append(cs[i].Reasons, fmt.Sprintf("is the primary, which is the donor of last resort; %s is preferred", replica))
		}
	}
}

// busyReason says what the lease has the node do, empty for nothing.
func busyReason(l model.LeaseState, node string) string {
	switch {
	case l.Lease == nil:
		return ""
	case l.Lease.Donor == node:
		return fmt.Sprintf("is BACKUPING for %s", l.Lease.Holder)
	case l.Lease.Holder == node:
		return "is being rebuilt"
	}
	return ""
}

// cloneStartedBytes is from when on a copy had begun: to log in takes some, too.
const cloneStartedBytes = 1 << 20

// donorBackoff is until when a donor is not copied from, and why: for half an hour after a copy that came
// to nothing by its fault, for a minute where that passes by itself, and twice as long with each in a
// row. A copy of it that was good since clears it.
func donorBackoff(history []model.Record, donor string) (until time.Time, why string) {
	inRow := 0
	for _, r := range slices.Backward(history) { // the oldest first
		alone, longest := 30*time.Minute, 24*time.Hour
		switch {
		case r.Donor != donor || r.Method == model.MethodRepair:
			continue
		case r.Outcome == model.Healed || r.Outcome == model.Passed:
			until, why, inRow = time.Time{}, "", 0
		case r.DonorFaultTransient && r.Bytes >= cloneStartedBytes: // the copy itself may be what ends its server
			alone = time.Minute
		case r.DonorFaultTransient:
			alone, longest = time.Minute, 10*time.Minute
		}
		if r.DonorFault == "" {
			continue
		}
		if end := r.Ended.Add(min(alone<<min(inRow, 12), longest)); end.After(until) {
			until, why = end, r.DonorFault
		}
		inRow++
	}
	return until, why
}

// lastRebuildFailedWith says that this node's last rebuild failed with that donor: any
// other that fits comes first then. Drills say nothing here, neither one that
// failed nor one that passed since.
func lastRebuildFailedWith(in Input, donor string) bool {
	for _, r := range in.Lease.History {
		if r.Node == in.View.Self && !r.Ended.IsZero() && model.IsRebuildTrigger(r.Trigger) && r.Trigger != state.TriggerScan {
			return r.Donor == donor && r.Outcome == model.Failed
		}
	}
	return false
}

// donorScore prefers replicas, then the same zone, then little lag; 0 to 200.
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
