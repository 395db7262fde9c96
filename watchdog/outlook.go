package watchdog

import (
	"slices"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// This file finds what becomes of a node. The words are those of package state's table.

// outlook is that of the present state and decision, of what was given up, and of logs that are
// about to be purged.
func (l *Loop) outlook(now time.Time) []state.Condition {
	s := l.state
	c := prospect(s, l.decision, l.o.Policy().BrokenFor, l.o.Node)
	switch {
	case l.decision.PendingCopyID != "" && !s.Is(state.NeedsReadOnly):
		c = unless(model.Failing(l.decision.Guards), state.Condition{ID: state.SwapBlocked}, state.Condition{ID: state.RebuildImminent})
	case c.ID == state.RebuildImminent && l.gaveUp != "" && now.Before(l.notBefore):
		c = state.Condition{ID: state.RetryScheduled, At: state.StampOf(l.notBefore), Quoted: state.OneLine(l.gaveUp)}
	case c.ID == state.RepointScheduled && !l.decision.FullyEvaluated && s.Has(state.ErrantTransactions) && l.o.Policy().Errant != config.ErrantArchive:
		// The check that will refuse runs only after policy.broken_for. Do not promise a rejoin until then.
		c = state.Condition{ID: state.RejoinBlocked, Node: c.Node, Object: "errant", CustomHint: policy.RejoinHint(l.o.Node, c.Node)}
	case c.ID != "":
	case s.Is(state.NeedsReadOnly):
		c = l.o.Enforcer.Outlook()
	case s.MainCondition().ID == "" && s.CaughtUp():
		c = l.unproven(state.DrillRequired, &l.obs)
	case s.MainCondition().Is(state.Dead) && !s.HasHostFault() && l.lastSeen.Reachable && len(l.lastSeen.Sources) == 0:
		c.ID = state.DownWithoutSource
	}
	var byWord state.Condition
	if s.Escalation.Remedy == state.RemedyRebuild && c.Is(state.Temporary) {
		byWord = l.unproven(state.ManualRebuildOnly, &l.lastSeen)
	}
	logs := l.decision.Unlogged
	if logs.ID == "" {
		logs = policy.PurgeWarning(l.purged, s, l.obs.Source(), now)
	}
	return slices.DeleteFunc([]state.Condition{c, byWord, logs}, func(c state.Condition) bool { return c.ID == "" })
}

// prospect says when a node that is not well is cured, or what keeps it from that; without an id
// where nothing is done by itself. The decision may be a pass older than the state.
func prospect(s state.State, d model.Decision, brokenFor time.Duration, node string) state.Condition {
	turn := s.Escalation
	primary := slices.ContainsFunc(d.Guards, func(g model.Guard) bool { return g.ID == "not-primary" && g.Verdict == model.Fail })
	switch {
	case turn.Remedy == state.RemedyRepoint && d.Remedy.NeedsPreflight():
		return unless(model.Failing(d.Guards), state.Condition{ID: state.RejoinBlocked, Node: turn.RepointTo}, state.Condition{ID: state.RepointScheduled, Node: turn.RepointTo, At: turn.Due})
	case turn.Remedy == state.RemedyRepoint:
		return state.Condition{ID: state.Undecided}
	case s.Role == state.RolePrimary && s.MainCondition().ID == state.RepairUnfinished:
		return state.Condition{ID: state.RepairAtPrimary, Node: node}
	case s.Replicates(), s.WasPrimary(), s.Has(state.NotProbedYet), s.MainCondition().ID == state.HistoryLost:
		return state.Condition{}
	case primary, s.Role == state.RolePrimary && s.Has(state.NoSource):
		return state.Condition{ID: atPrimary(s)}
	case d.Remedy == state.RemedyRebuild:
		return rebuilt(s, d, brokenFor)
	case d.Remedy == state.RemedyRestart && turn.Remedy == d.Remedy:
		return unless(model.Failing(d.Guards), state.Condition{ID: state.RecoveryBlocked}, state.Condition{ID: state.RestartScheduled, At: turn.Due})
	case d.Remedy == state.RemedyRefetch && turn.Remedy == d.Remedy:
		return unless(model.Failing(d.Guards), state.Condition{ID: state.RecoveryBlocked}, state.Condition{ID: state.RefetchScheduled, At: turn.Due})
	case turn.Remedy == state.RemedyRebuild, turn.Remedy.Lightweight():
		return state.Condition{ID: state.Undecided}
	}
	return state.Condition{}
}

// atPrimary is the outlook of a primary that is not well. Where its own way may name a rebuild,
// another one stands for it.
func atPrimary(s state.State) state.ID {
	switch {
	case s.HasHostFault(), s.MainCondition().Is(state.Unresponsive) && !s.Is(state.Dead):
		return state.NeverRebuilt
	case s.Has(state.NoSource) && s.Explained(): // resilver keeps it read-only, and that condition has the fix
		return state.NeverRebuilt
	case s.Has(state.NoSource):
		return state.PrimaryReadOnly
	}
	return state.PrimaryUnhealthy
}

// rebuilt says when a copy is made, or why not.
func rebuilt(s state.State, d model.Decision, brokenFor time.Duration) state.Condition {
	failing := cheap(d.Guards)
	if d.FullyEvaluated {
		failing = model.Failing(d.Guards)
	}
	if len(failing) == 0 {
		return state.Condition{ID: state.RebuildImminent}
	}
	return unless(failing, state.Condition{ID: state.RebuildBlocked}, state.Condition{ID: state.RebuildScheduled, At: state.StampOf(s.Since.Add(brokenFor))})
}

// unless is what is due, unless a guard refuses that does not pass in any case: then it is the
// refusal by the first of these.
func unless(failing []model.Guard, refusal, due state.Condition) state.Condition {
	failing = slices.DeleteFunc(failing, func(g model.Guard) bool { return g.ID == "broken-long-enough" })
	if len(failing) == 0 {
		return due
	}
	g := failing[0]
	refusal.Object, refusal.Quoted, refusal.CustomHint, refusal.N = g.ID, state.OneLine(g.Reason), g.Hint, len(failing)-1
	return refusal
}
