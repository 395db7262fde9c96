package watchdog

import (
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// outlookLocked returns the node's outlook: conditions that tell operators what resilver will do next,
// or why it will not. They are only displayed. Their messages are in the condition table of package state.
//
// In this file, a zero Condition means that there is nothing to say.
func (l *Loop) outlookLocked(now time.Time) []state.Condition {
	next := l.nextActionLocked(now)

	binlogs := l.decision.Unlogged
	if binlogs.ID == "" {
		binlogs = policy.PurgeWarning(l.purgeDeadline, l.state, l.obs.Source(), now)
	}

	outlook := []state.Condition{next, binlogs}
	return slices.DeleteFunc(outlook, func(c state.Condition) bool { return c.ID == "" })
}

// nextActionLocked returns a condition that tells operators what resilver will do next on this node, or why it will not
// act. It is zero if there is nothing to say. It starts from remedyOutlook, and adds what only the loop knows, such as
// the backoff after a cancelled rebuild.
func (l *Loop) nextActionLocked(now time.Time) state.Condition {
	current := l.state
	if l.decision.PendingCopyID != "" && !current.Is(state.NeedsReadOnly) {
		return blockedOrScheduled(model.Failing(l.decision.Guards),
			state.Condition{ID: state.SwapBlocked},
			state.Condition{ID: state.RebuildImminent})
	}

	p := l.opts.Policy()
	next := remedyOutlook(current, l.decision, p.BrokenFor, l.opts.Node)

	backingOff := l.cancelReason != "" && now.Before(l.notBefore)
	mayArchive := p.ArchivesErrant() || current.Get(state.ErrantTransactions).Unacknowledged
	errantWillBlock := current.Has(state.ErrantTransactions) && !mayArchive
	hadNoSource := l.lastReachable.Reachable && len(l.lastReachable.Sources) == 0

	switch {
	case next.ID == state.RebuildImminent && backingOff:
		return state.Condition{ID: state.RetryScheduled, At: state.StampOf(l.notBefore), Quoted: state.WholeLine(l.cancelReason)}

	case next.ID == state.RepointScheduled && !l.decision.FullyEvaluated && errantWillBlock:
		// The safety check for errant transactions will refuse the rejoin. It runs only after the delay in the
		// configuration key policy.broken_for, so report the refusal now instead of promising a rejoin.
		hint := policy.RejoinHint(l.opts.Node, next.Node)
		return state.Condition{ID: state.RejoinBlocked, Node: next.Node, Object: "errant", CustomHint: hint}

	case next.ID != "":
		return next

	case current.Is(state.NeedsReadOnly):
		return l.opts.Enforcer.FormerPrimaryCondition()

	case current.Has(state.NotListening):
		return state.Condition{} // mysqld may be in crash recovery; the hint of NotListening says to wait

	case current.MainCondition().Is(state.Dead) && !current.HasHostFault() && hadNoSource:
		return state.Condition{ID: state.DownWithoutSource}
	}
	return state.Condition{}
}

// remedyOutlook returns a condition that tells operators when the next automatic remedy is due, or what blocks it. It
// is zero if there is nothing to say. The decision may be one probe older than the state. If the two disagree, the
// result is state.Undecided.
func remedyOutlook(current state.State, decision model.Decision, brokenFor time.Duration, node string) state.Condition {
	escalation := current.Escalation
	mainCondition := current.MainCondition().ID
	isPrimary := current.Role == state.RolePrimary
	failing := model.Failing(decision.Guards)

	switch {
	case current.Has(state.Starting): // a container's first start; that condition already says what comes next
		return state.Condition{}

	case escalation.Remedy == state.RemedyRepoint && decision.Remedy.NeedsPreflight():
		return blockedOrScheduled(failing,
			state.Condition{ID: state.RejoinBlocked, Node: escalation.RepointTo},
			state.Condition{ID: state.RepointScheduled, Node: escalation.RepointTo, At: escalation.Due})

	case escalation.Remedy == state.RemedyRepoint:
		return state.Condition{ID: state.Undecided}

	case isPrimary && mainCondition == state.RepairUnfinished:
		return state.Condition{ID: state.RepairAtPrimary, Node: node}

	case current.Has(state.PredatesRestore) && decision.Remedy == state.RemedyRebuild: // a former primary too
		return rebuildOutlook(current, decision, brokenFor)

	case current.Replicates(), current.WasPrimary(), current.Has(state.NotProbedYet), mainCondition == state.HistoryLost:
		return state.Condition{}

	case refusedAsPrimary(decision.Guards), isPrimary && current.Has(state.NoSource):
		return state.Condition{ID: primaryOutlook(current)}

	case decision.Remedy == state.RemedyRebuild:
		return rebuildOutlook(current, decision, brokenFor)

	case decision.Remedy == state.RemedyRestart && escalation.Remedy == decision.Remedy:
		return blockedOrScheduled(failing,
			state.Condition{ID: state.RecoveryBlocked},
			state.Condition{ID: state.RestartScheduled, At: escalation.Due})

	case decision.Remedy == state.RemedyRefetch && escalation.Remedy == decision.Remedy:
		return blockedOrScheduled(failing,
			state.Condition{ID: state.RecoveryBlocked},
			state.Condition{ID: state.RefetchScheduled, At: escalation.Due})

	case escalation.Remedy == state.RemedyRebuild, escalation.Remedy.Lightweight():
		return state.Condition{ID: state.Undecided}
	}
	return state.Condition{}
}

// primaryOutlook returns the ID of a condition that tells operators that resilver will not rebuild an unhealthy
// primary. The three possible conditions differ only in their hint. state.NeverRebuilt has no hint, so operators see
// the hint of the primary's fault. The other two replace that hint, because it may suggest a rebuild.
func primaryOutlook(current state.State) state.ID {
	probeInconclusive := current.MainCondition().Is(state.Unresponsive) && !current.Is(state.Dead)

	switch {
	case current.HasHostFault(), probeInconclusive:
		return state.NeverRebuilt
	case current.Has(state.NoSource) && current.Explained(): // resilver keeps it read-only, and says why
		return state.NeverRebuilt
	case current.Has(state.NoSource):
		return state.PrimaryReadOnly
	}
	return state.PrimaryUnhealthy
}

// rebuildOutlook returns a condition that tells operators when the node will be rebuilt, or which guard (safety check)
// prevents that.
func rebuildOutlook(current state.State, decision model.Decision, brokenFor time.Duration) state.Condition {
	failing := failingCheapGuards(decision.Guards)
	if decision.FullyEvaluated {
		failing = model.Failing(decision.Guards)
	}
	if len(failing) == 0 {
		return state.Condition{ID: state.RebuildImminent}
	}

	return blockedOrScheduled(failing,
		state.Condition{ID: state.RebuildBlocked},
		state.Condition{ID: state.RebuildScheduled, At: state.StampOf(current.Since.Add(brokenFor))})
}

// blockedOrScheduled chooses which of two conditions describes a planned action, given the failing guards (safety
// checks). It ignores the guard that only waits for the delay in the configuration key policy.broken_for. If no other
// guard fails, it returns ifScheduled. Otherwise it returns ifBlocked, with the ID, reason and hint of the first
// failing guard.
func blockedOrScheduled(failing []model.Guard, ifBlocked, ifScheduled state.Condition) state.Condition {
	failing = slices.DeleteFunc(failing, func(g model.Guard) bool { return g.ID == "broken-long-enough" })
	if len(failing) == 0 {
		return ifScheduled
	}

	first := failing[0]
	ifBlocked.Object = first.ID
	ifBlocked.Quoted = state.WholeLine(first.Reason)
	ifBlocked.CustomHint = first.Hint
	ifBlocked.N = len(failing) - 1
	return ifBlocked
}
