package policy

import (
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// RejoinFacts are the facts of a node that is to follow the primary.
type RejoinFacts struct {
	Purged CheckResult // what it lacks, and the primary has purged
	Crash  CheckResult // why its tables may not be what it has executed
	Undo   CheckResult // why its own transactions cannot be taken back; asked where it has some
}

// AvoidsCopy says that a copy is made only where nothing less does.
func (w RebuildRequest) AvoidsCopy() bool { return w.Rejoin && (!w.Manual || w.Archive) }

// hasErrant says that this node has transactions that the primary lacks, with data or without.
func (f *Facts) hasErrant() bool { return f.Errant.Problem != "" || f.ErrantTransactions.GTIDs != "" }

// rejoinRemedy is how this node comes to follow the primary: it simply does, or it is rebuilt.
func (in Input) rejoinRemedy() state.Remedy {
	if f := in.Facts; f != nil && f.Errant.UnknownReason() == "" && (f.hasErrant() || f.Rejoin.Purged.Problem != "" || f.Rejoin.Crash.Problem != "") {
		return state.RemedyRebuild
	}
	return state.RemedyRepoint
}

// canFlashback says whether the rebuild copies nothing, but takes back what only this node has, and
// if not, why.
func (in Input) canFlashback() (yes bool, whyNot string) {
	f := in.Facts
	if f == nil || !in.AvoidsCopy() || f.Errant.UnknownReason() != "" {
		return false, ""
	}
	j := f.Rejoin
	switch last := slices.IndexFunc(in.Lease.History, func(r model.Record) bool {
		return r.Node == in.View.Self && r.ID != in.OwnRebuildID && r.ReplacesData()
	}); {
	case j.Purged.Problem != "":
		return false, fmt.Sprintf("%s has purged binary logs that %s needs: %s", in.LocalRole().Primary, in.View.Self, j.Purged.Problem)
	case j.Crash.Problem != "":
		return false, j.Crash.Problem
	case !f.hasErrant():
		return false, ""
	case j.Crash.UnknownReason() != "":
		return false, j.Crash.UnknownReason()
	case j.Undo.UnknownReason() != "":
		return false, j.Undo.UnknownReason()
	case j.Undo.Problem != "":
		return false, "the errant transactions cannot be rolled back: " + j.Undo.Problem
	case last >= 0 && in.Lease.History[last].Method == model.MethodRewind && in.Lease.History[last].Outcome != model.Healed && !in.Lease.History[last].NotAttempted:
		return false, "an earlier rollback of the errant transactions failed: " + state.OneLine(in.Lease.History[last].Error)
	}
	return true, ""
}

// manualRejoinHint is the way home of a server whose tables are in doubt, and that cannot be given a copy.
const manualRejoinHint = "if encryption prevents a clone, point {node} at the primary manually, then compare its rows with `resilver scan`"

// checkRepoint are the guards of a node that simply follows the primary from now on.
func (g *evaluator) checkRepoint() {
	f := g.in.Facts
	if f == nil || g.localRole.Role == state.RoleUnknown { // of which nothing else can be said
		return
	}
	g.checkPrimaryAlive()
	for _, a := range []CheckResult{f.Errant, f.Rejoin.Purged, f.Rejoin.Crash} {
		if open := a.UnknownReason(); open != "" {
			switch guard := g.unknown("errant", open); a {
			case f.Rejoin.Purged:
				guard.Hint = "run `resilver rebuild` on " + g.node() + " for a full rebuild"
			case f.Errant:
			default:
				guard.Hint = "run `resilver rebuild` on " + g.node() + " for a full rebuild; " + withNode(manualRejoinHint, g.node())
			}
			break
		}
	}
	g.fromResult("source-account", f.Account)
}
