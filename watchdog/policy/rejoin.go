package policy

import (
	"fmt"
	"slices"

	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// RejoinFacts holds the facts for a node that is to rejoin as a replica of the primary.
type RejoinFacts struct {
	Purged CheckResult // transactions that it lacks and the primary has purged
	Crash  CheckResult // why its tables may not match its executed GTIDs
	Undo   CheckResult // why its errant transactions cannot be rolled back; only checked if it has some
}

// AvoidsClone reports whether the request is for the node to rejoin as a replica with its own data, and to clone only as
// a last resort. That is so for an automatic rejoin. It is also so for a manual rejoin that archives the errant
// transactions (r.Archive). Any other manual request asks for a clone.
func (r RebuildRequest) AvoidsClone() bool { return r.Rejoin && (!r.Manual || r.Archive) }

// rejoinRemedy returns how a node rejoins as a replica of the primary. It needs a rebuild if its data may be damaged,
// if it has errant transactions, or if the primary has purged transactions that it lacks. Otherwise, and while that is
// unknown, the remedy is to repoint it.
func (in Input) rejoinRemedy() state.Remedy {
	facts := in.Facts
	if in.predatesRestore() {
		return state.RemedyRebuild
	}
	if facts == nil || facts.Errant.UnknownReason() != "" {
		return state.RemedyRepoint
	}

	damaged := facts.Rejoin.Crash.Problem != "" || in.State.DataDamage().ID != ""
	if damaged || facts.hasErrant() || facts.Rejoin.Purged.Problem != "" {
		return state.RemedyRebuild
	}
	return state.RemedyRepoint
}

// canFlashback reports whether a node can rejoin as a replica by rolling back its errant transactions instead of
// cloning. If it needs a clone, whyNot says why. whyNot is empty if the question does not arise, for example because
// there is nothing to roll back.
func (in Input) canFlashback() (ok bool, whyNot string) {
	facts := in.Facts
	if facts == nil || !in.AvoidsClone() || in.predatesRestore() || facts.Errant.UnknownReason() != "" {
		return false, ""
	}

	rejoin := facts.Rejoin
	damage := in.State.DataDamage()
	switch {
	case rejoin.Purged.Problem != "":
		return false, fmt.Sprintf("%s has purged binary logs that %s needs: %s",
			in.LocalRole().Primary, in.View.Self, rejoin.Purged.Problem)
	case rejoin.Crash.Problem != "":
		return false, rejoin.Crash.Problem
	case damage.ID != "":
		return false, in.State.MessageFor(damage)
	case !facts.hasErrant():
		return false, ""
	case rejoin.Crash.UnknownReason() != "":
		return false, rejoin.Crash.UnknownReason()
	case rejoin.Undo.UnknownReason() != "":
		return false, "it is unknown whether the errant transactions can be rolled back: " + rejoin.Undo.UnknownReason()
	case rejoin.Undo.Problem != "":
		return false, "the errant transactions cannot be rolled back: " + rejoin.Undo.Problem
	}

	last, found := in.previousRebuild()
	if found && last.Method == model.MethodFlashback && last.Outcome != model.Healed && !last.NotAttempted {
		return false, "an earlier rollback of the errant transactions failed: " + state.OneLine(last.Error)
	}

	return true, ""
}

// explainRejoinByClone adds to a failed safety check why the node cannot rejoin as a replica without a clone. It
// changes the reason of the first failed check that only a clone needs. The explanation goes there because a refused
// rebuild shows the operator only its checks. It helps because the need for a clone may be temporary, or easier to fix
// than the failed check.
func (in Input) explainRejoinByClone(guards []model.Guard) {
	_, whyNot := in.canFlashback()
	i := slices.IndexFunc(guards, func(g model.Guard) bool { return g.Verdict != model.Pass && SpecOf(g.ID).OnlyForCopy })
	if whyNot != "" && i >= 0 {
		guards[i].Reason += " (the rejoin needs a clone: " + whyNot + ")"
	}
}

// previousRebuild returns the history record of the local node's latest rebuild, or of its latest return to an old
// datadir (a rollback) if that is newer. It skips the rebuild that is being evaluated.
func (in Input) previousRebuild() (model.Record, bool) {
	for _, rec := range in.Lease.History {
		if rec.Node == in.View.Self && rec.ID != in.OwnRebuildID && rec.Kind().ReplacesData() {
			return rec, true
		}
	}
	return model.Record{}, false
}

// manualRejoinHint says how to rejoin a server whose tables are suspect and that cannot be cloned.
const manualRejoinHint = "if encryption prevents a clone, point {node} at the primary manually, then compare its rows with `resilver scan`"

// checkRepoint evaluates the safety checks for making a node a replica of the primary without changing its data. The
// primary must be writable and the replication account must work. The checks for errant transactions, purged binary
// logs and crash damage must all have been conclusive.
func (e *evaluator) checkRepoint() {
	facts := e.in.Facts
	if facts == nil || e.localRole.Role == state.RoleUnknown { // without a role nothing else can be evaluated
		return
	}

	e.checkPrimaryAlive()

	// The first inconclusive check is reported under the errant guard.
	for _, result := range []CheckResult{facts.Errant, facts.Rejoin.Purged, facts.Rejoin.Crash} {
		if reason := result.UnknownReason(); reason != "" {
			guard := e.unknown("errant", reason)
			switch result {
			case facts.Rejoin.Purged:
				guard.Hint = "run `resilver rebuild` on " + e.node() + " for a full rebuild"
			case facts.Errant:
				guard.Hint = retryHint(e.node())
			default:
				guard.Hint = "run `resilver rebuild` on " + e.node() + " for a full rebuild; " + withNode(manualRejoinHint, e.node())
			}
			break
		}
	}

	e.fromResult("source-account", facts.Account)
}

// AlreadyRejoinedTo returns the primary's name if this node already replicates from the primary and has no errant
// transactions. Such a node need not rejoin as a replica. Otherwise it returns "". The parameter decision holds the
// result of a search for errant transactions that has just run. It is needed because the node's state shows new errant
// transactions only after the next periodic search.
func AlreadyRejoinedTo(
	decision model.Decision, obs state.Observation, nodeState state.State, view state.View, maxReportAge time.Duration,
) string {
	source := obs.Source()
	verdict := state.RoleOf(view, view.Self, maxReportAge)

	hasErrant := decision.HasErrant || nodeState.Has(state.ErrantTransactions) || nodeState.Has(state.StoppedByErrant)
	replicatesFromPrimary := source != nil && verdict.Role == state.RoleReplica &&
		source.UUID == view.Nodes[verdict.Primary].ServerUUID
	if nodeState.Escalation.RepointTo == "" && !hasErrant && replicatesFromPrimary {
		return verdict.Primary
	}
	return ""
}
