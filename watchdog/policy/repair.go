package policy

import (
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// canRepairRows says whether rows are repaired before anything is copied, and for a fault of
// rows why not. An operator who asks for a rebuild gets a copy.
func (in Input) canRepairRows() (yes bool, whyNot string) {
	f := in.Facts
	if f == nil || in.Manual || in.Drill || in.Wiped != nil || !in.State.MainCondition().Is(state.RowFault) || !f.Repair.Checked {
		return false, ""
	}
	source := f.Self.Source()
	switch {
	case f.Repair.UnknownReason() != "":
		return false, f.Repair.UnknownReason()
	case f.Repair.Problem != "":
		return false, f.Repair.Problem
	case source == nil || f.Primary == nil || f.Errant.UnknownReason() != "": // guards refuse
		return false, ""
	case !source.AutoPosition:
		return false, "the replica does not use GTID auto-positioning"
	case source.Delay > 0 || source.Filters != "":
		return false, "the replica is delayed or has replication filters"
	case f.Errant.Problem != "":
		return false, "the replica has errant transactions"
	}
	return true, ""
}

// waiveCopyGuards lets guards pass that are about what a copy takes, which single rows do not; the
// reason keeps what they found. Where the rows cannot be repaired, these guards are asked
// again before anything is copied.
func waiveCopyGuards(gs []model.Guard, why string, but ...string) []model.Guard {
	for i := range gs {
		if g := &gs[i]; g.Verdict != model.Pass && SpecOf(g.ID).OnlyForCopy && !slices.Contains(but, g.ID) {
			g.Verdict, g.Hint = model.Pass, ""
			g.Reason = "not needed " + why + ": " + g.Reason
		}
	}
	return gs
}
