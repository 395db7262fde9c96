package policy

import (
	"cmp"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkLightweightRemedy evaluates the safety checks of a remedy that needs no clone, such as restarting replication.
// The node must be confirmed as a replica. Otherwise the remedy could make a promoted server replicate from its old
// source again.
func (e *evaluator) checkLightweightRemedy() {
	e.checkMode()
	e.checkPaused()
	e.checkIsReplica()

	due := e.in.State.Escalation.Due
	brokenFor := e.now.Sub(e.in.State.Since.Time)
	ok := !e.now.Before(due.Time) || e.in.Manual
	guard := e.require("broken-long-enough", ok, formatDuration(brokenFor), "the fault may be transient")
	guard.Want = "until " + due.String()
	if guard.Verdict != model.Pass {
		guard.Hint = model.WaitHint(due)
	}
}

// checkFault evaluates whether the node's fault justifies a rebuild.
func (e *evaluator) checkFault() {
	e.checkFixableByRebuild()
	e.checkBrokenLongEnough()

	peers := systemicPeers(e.in, e.now)
	e.require("not-systemic", len(peers) == 0 || e.in.rowsAlreadyMatch(), listOrNone(peers),
		"other replicas also diverged, so the cause is upstream: "+strings.Join(peers, ", "))
}

const reasonNoErrantFound = "the SQL thread stopped on a conflict with a local transaction, but resilver found no errant transactions"

// checkFixableByRebuild requires that a clone would fix the node's fault (invariant 6 in docs/architecture.md). The
// requirement is waived for a manual rebuild, and for a node whose data --wipe-first has removed. One case is never
// waived: no rebuild may start while the primary's current binary log has a LOST_EVENTS incident.
func (e *evaluator) checkFixableByRebuild() {
	current := e.in.State
	facts := e.in.Facts
	if facts != nil && facts.IncidentLog != "" && !e.in.PastPreflight {
		e.refuseForIncident(facts.IncidentLog)
		return
	}

	down := facts != nil && facts.Down != nil
	// If mysqld is not confirmed dead, `resilver rebuild` refuses too and must not be suggested.
	unconfirmed := down && !facts.serverKnown()
	hostHint := current.HostFaultHint(e.node())

	class := cmp.Or(string(current.Cause().Class), "not diagnosed yet")
	reason := "a rebuild would not fix this: " + cmp.Or(current.Cause().Message(), class)
	if current.Fault().ID == state.StoppedByErrant {
		reason = reasonNoErrantFound
	}
	if !unconfirmed && (down || current.Is(state.Dead)) && hostHint == "" {
		reason = "resilver does not rebuild automatically while mysqld is down; run `resilver rebuild` on " + e.node()
	}

	fixable := e.fixableByRebuild() && (!down || e.in.PastPreflight)
	guard := e.require("fixable-by-rebuild", fixable || e.in.Manual || e.in.Wiped != nil, class, reason)
	if guard.Verdict != model.Pass {
		switch {
		case hostHint != "":
			guard.Hint = hostHint
		case unconfirmed:
			guard.Hint = facts.Self.Failure.Hint(e.node())
		}
		return
	}

	alternativeChecked := facts != nil && facts.AlternativeFix != (CheckResult{})
	if alternativeChecked && !e.in.Manual && !e.in.PastPreflight {
		e.failIfCloneIsPointless(guard, facts.AlternativeFix)
	}
}

// refuseForIncident refuses a rebuild because the primary's current binary log, binlogName, contains a LOST_EVENTS
// incident. It refuses even a manual request, because the cloned replica would stop with the same error.
func (e *evaluator) refuseForIncident(binlogName string) {
	primary := e.localRole.Primary
	reason := primary + " is still writing " + binlogName + ", which contains a LOST_EVENTS incident; a clone would stop with the same error"
	guard := e.require("fixable-by-rebuild", false, string(state.LostEvents), reason)
	guard.Hint = "run `FLUSH BINARY LOGS` on " + primary + ", then `resilver rebuild --override not-systemic` on " + e.node()
}

// fixableByRebuild reports whether a clone fixes the node's fault. It is always true for a node that is to rejoin as a
// replica. Otherwise it is normally true if a rebuild is the recovery step that is due. The exception is an applier
// that seems to have stopped on a conflict with an errant transaction. Once resilver has searched for errant
// transactions, the result is whether it found any. If it found none, something unknown is wrong. checkErrant decides
// separately whether they block the rebuild.
func (e *evaluator) fixableByRebuild() bool {
	current := e.in.State
	facts := e.in.Facts
	if e.in.Rejoin {
		return true
	}

	if current.Fault().ID != state.StoppedByErrant || facts == nil || facts.Errant.UnknownReason() != "" {
		return current.Escalation.Remedy == state.RemedyRebuild
	}

	return facts.describeErrant() != ""
}

// failIfCloneIsPointless changes guard, a safety check that has passed, to failed if pointless.Problem is set. That
// field says why a clone is pointless: another fix exists, or a clone would not help. If that could not be determined,
// the safety check becomes inconclusive instead.
func (e *evaluator) failIfCloneIsPointless(guard *model.Guard, pointless CheckResult) {
	switch {
	case pointless.UnknownReason() != "":
		guard.Verdict = model.Unknown
		guard.Reason = pointless.UnknownReason()
	case pointless.Problem != "":
		guard.Verdict = model.Fail
		guard.Reason = pointless.Problem
	default:
		return
	}
	guard.Hint = GuardHintForNode(guard.ID, e.node())
}

// checkBrokenLongEnough delays an automatic rebuild in case the fault is transient. The configuration key
// policy.broken_for says how long the fault must have lasted.
func (e *evaluator) checkBrokenLongEnough() {
	current := e.in.State
	var brokenFor time.Duration
	if !current.Since.IsZero() && current.Escalation.Remedy != state.RemedyNone {
		brokenFor = e.now.Sub(current.Since.Time)
	}

	required := e.in.Policy.BrokenFor
	ok := brokenFor >= required || e.in.Manual || e.in.Wiped != nil || e.in.predatesRestore()
	guard := e.require("broken-long-enough", ok, formatDuration(brokenFor), "the fault may be transient")
	guard.Want = formatDuration(required)
	if guard.Verdict != model.Pass {
		guard.Hint = model.WaitHint(state.StampOf(e.now.Add(required - brokenFor)))
	}
}
