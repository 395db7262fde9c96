package policy

import "resilver/watchdog/state"

// canRepairRows reports whether resilver tries to repair single rows before it resorts to a clone. whyNot is set only
// if the node's fault is about rows and something prevents their repair. An operator who requests a rebuild always gets
// a clone. An inconclusive check does not rule a repair out: the repair finds the same obstacles itself, and then falls
// back to a clone.
func (in Input) canRepairRows() (ok bool, whyNot string) {
	facts := in.Facts
	if facts == nil || in.Manual || in.Kind != state.KindRebuild || in.Wiped != nil {
		return false, ""
	}
	if !in.State.MainCondition().Is(state.RowFault) || !facts.Repair.Checked {
		return false, ""
	}

	source := facts.Self.Source()
	switch {
	case facts.Repair.Problem != "":
		return false, facts.Repair.Problem
	case source == nil || facts.Primary == nil || facts.Errant.UnknownReason() != "": // guards report these
		return false, ""
	case !source.AutoPosition:
		return false, "the replica does not use GTID auto-positioning"
	case source.Delay > 0 || source.Filters != "":
		return false, "the replica is delayed or has replication filters"
	case facts.Errant.Problem != "":
		return false, "the replica has errant transactions"
	case in.countFailedRowRepairs() >= maxFailedRepairs:
		return false, "row repair has failed repeatedly"
	}

	return true, ""
}

// maxFailedRepairs bounds the repairs of one fault. A failed repair is not charged if its fallback to a clone is refused.
const maxFailedRepairs = 3

// countFailedRowRepairs counts the local node's row repairs that have failed since its current fault began, apart from
// the one being evaluated.
func (in Input) countFailedRowRepairs() (count int) {
	for _, rec := range in.Lease.History {
		failed := rec.Repaired != nil && rec.Repaired.FallbackReason != ""
		if failed && rec.Node == in.View.Self && rec.ID != in.OwnRebuildID && rec.Ended.After(in.State.Since.Time) {
			count++
		}
	}
	return count
}

// mayRepairRows reports whether resilver expects to try repairing single rows before it clones. If in.Facts has the
// results of querying the servers, [Input.canRepairRows] decides. Without them, it estimates from the policy, the
// request and the kind of fault.
func (in Input) mayRepairRows() bool {
	if in.Facts != nil {
		ok, _ := in.canRepairRows()
		return ok
	}
	return in.Policy.RepairRows && in.Recheck == nil && !in.Manual && in.Kind == state.KindRebuild && in.State.MainCondition().Is(state.RowFault)
}
