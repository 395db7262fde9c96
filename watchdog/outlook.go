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
	case l.decision.Copy != "" && !s.Is(state.Closes):
		c = unless(model.Failing(l.decision.Guards), state.Condition{ID: state.CopyWaits}, state.Condition{ID: state.RebuiltSoon})
	case c.ID == state.RebuiltSoon && l.gaveUp != "" && now.Before(l.notBefore):
		c = state.Condition{ID: state.TriedAgain, At: state.StampOf(l.notBefore), Quoted: state.Short(l.gaveUp)}
	case c.ID == state.FollowsAt && !l.decision.Weighed && s.Has(state.OwnTransactions) && l.o.Policy().Errant != config.ErrantArchive:
		// The check that will refuse runs only after policy.broken_for. Do not promise a rejoin until then.
		c = state.Condition{ID: state.NotFollowing, Node: c.Node, Object: "errant", Way: policy.RejoinHint(l.o.Node, c.Node)}
	case c.ID != "":
	case s.Is(state.Closes):
		c = l.closing()
	case s.Chief().ID == "" && s.InTime():
		c = l.unproven(state.NotProven, &l.obs)
	case s.Chief().Is(state.Dead) && !s.HasHostFault() && l.lastSeen.Reachable && len(l.lastSeen.Sources) == 0:
		c.ID = state.DownAlone
	}
	var byWord state.Condition
	if s.Turn.Rung == state.RungRebuild && c.Is(state.Passes) {
		byWord = l.unproven(state.ByWordOnly, &l.lastSeen)
	}
	logs := l.decision.Unlogged
	if logs.ID == "" {
		logs = policy.PurgeWarning(l.purged, s, l.obs.Source(), now)
	}
	return slices.DeleteFunc([]state.Condition{c, byWord, logs}, func(c state.Condition) bool { return c.ID == "" })
}

// closing is what becomes of a former primary that accepts writes; without an id: nothing.
func (l *Loop) closing() state.Condition {
	switch p := l.o.Policy(); {
	case p.FormerPrimary != config.FormerClose || p.Observes():
		return state.Condition{}
	case l.former.waits != "":
		return state.Condition{ID: state.ClosingWaits, Quoted: state.Short(l.former.waits)}
	}
	return state.Condition{ID: state.BeingClosed}
}

// prospect says when a node that is not well is cured, or what keeps it from that; without an id
// where nothing is done by itself. The decision may be a pass older than the state.
func prospect(s state.State, d model.Decision, brokenFor time.Duration, node string) state.Condition {
	turn := s.Turn
	primary := slices.ContainsFunc(d.Guards, func(g model.Guard) bool { return g.ID == "not-primary" && g.Verdict == model.Fail })
	switch {
	case turn.Rung == state.RungFollow && d.Rung.Weighed():
		return unless(model.Failing(d.Guards), state.Condition{ID: state.NotFollowing, Node: turn.Follows}, state.Condition{ID: state.FollowsAt, Node: turn.Follows, At: turn.Due})
	case turn.Rung == state.RungFollow:
		return state.Condition{ID: state.Undecided}
	case s.Role == state.RolePrimary && s.Chief().ID == state.HalfRepaired:
		return state.Condition{ID: state.RepairAtPrimary, Node: node}
	case s.Replicates(), s.WasPrimary(), s.Has(state.NotLookedAt), s.Chief().ID == state.HistoryLost:
		return state.Condition{}
	case primary, s.Role == state.RolePrimary && s.Has(state.NoSource):
		return state.Condition{ID: atPrimary(s)}
	case d.Rung == state.RungRebuild:
		return rebuilt(s, d, brokenFor)
	case d.Rung == state.RungRestart && turn.Rung == d.Rung:
		return unless(model.Failing(d.Guards), state.Condition{ID: state.NotCured}, state.Condition{ID: state.RestartedAt, At: turn.Due})
	case d.Rung == state.RungRefetch && turn.Rung == d.Rung:
		return unless(model.Failing(d.Guards), state.Condition{ID: state.NotCured}, state.Condition{ID: state.RefetchedAt, At: turn.Due})
	case turn.Rung == state.RungRebuild, turn.Rung.Mild():
		return state.Condition{ID: state.Undecided}
	}
	return state.Condition{}
}

// atPrimary is the outlook of a primary that is not well. Where its own way may name a rebuild,
// another one stands for it.
func atPrimary(s state.State) state.ID {
	switch {
	case s.HasHostFault(), s.Chief().Is(state.Unanswered) && !s.Is(state.Dead):
		return state.NeverRebuilt
	case s.Has(state.NoSource) && s.Explained(): // resilver keeps it read-only, and that condition has the fix
		return state.NeverRebuilt
	case s.Has(state.NoSource):
		return state.PrimaryClosed
	}
	return state.PrimaryAils
}

// rebuilt says when a copy is made, or why not.
func rebuilt(s state.State, d model.Decision, brokenFor time.Duration) state.Condition {
	failing := cheap(d.Guards)
	if d.Weighed {
		failing = model.Failing(d.Guards)
	}
	if len(failing) == 0 {
		return state.Condition{ID: state.RebuiltSoon}
	}
	return unless(failing, state.Condition{ID: state.NotRebuilt}, state.Condition{ID: state.RebuiltAt, At: state.StampOf(s.Since.Add(brokenFor))})
}

// unless is what is due, unless a guard refuses that does not pass in any case: then it is the
// refusal by the first of these.
func unless(failing []model.Guard, refusal, due state.Condition) state.Condition {
	failing = slices.DeleteFunc(failing, func(g model.Guard) bool { return g.ID == "broken-long-enough" })
	if len(failing) == 0 {
		return due
	}
	g := failing[0]
	refusal.Object, refusal.Quoted, refusal.Way, refusal.N = g.ID, state.Short(g.Reason), g.Cure, len(failing)-1
	return refusal
}
