package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// evaluator collects the verdicts of one decision.
type evaluator struct {
	in        Input
	now       time.Time
	localRole state.RoleVerdict
	results   []model.Guard
}

// node is the name of the node being checked.
func (g *evaluator) node() string { return g.in.View.Self }

// require returns the guard, so that a decision can say more exactly what it wants,
// or what ends a refusal.
func (g *evaluator) require(id string, ok bool, value, reason string) *model.Guard {
	if ok {
		return g.pass(id, value)
	}
	return g.record(id, model.Fail, value, reason)
}

func (g *evaluator) pass(id, value string) *model.Guard { return g.record(id, model.Pass, value, "") }

func (g *evaluator) unknown(id, reason string) *model.Guard {
	return g.record(id, model.Unknown, "unknown", reason)
}

func (g *evaluator) record(id string, v model.Verdict, value, reason string) *model.Guard {
	row := SpecOf(id)
	cure := ""
	if v != model.Pass {
		cure = GuardHintForNode(id, g.node())
	}
	g.results = append(g.results, model.Guard{id, v, value, row.Want, reason, row.Overridable, cure})
	return &g.results[len(g.results)-1]
}

// fromResult turns an Answer into a guard: its text is the obstacle.
func (g *evaluator) fromResult(id string, a CheckResult) *model.Guard {
	if why := a.UnknownReason(); why != "" {
		return g.unknown(id, why)
	}
	return g.require(id, a.Problem == "", textOrNone(a.Problem), a.Problem)
}

// checkSettings: what configuration and operators say of rebuilds.
func (g *evaluator) checkSettings() {
	g.checkMode()
	g.require("node-excluded", !g.in.Policy.Exclude, fmt.Sprint(g.in.Policy.Exclude), "node.rebuild is false on "+g.node())
	g.checkPaused()
}

func (g *evaluator) checkMode() {
	mode := "heal"
	if g.in.Policy.ObserveOnly() {
		mode = "observe"
	}
	why := "policy.mode is observe, so automatic healing is off"
	if w := g.in.Policy.ObserveReason; w != "" {
		why = "heal mode was requested, but takes effect on " + g.node() + " only once `resilver doctor` passes: " + w
	}
	if guard := g.require("mode", !g.in.Policy.ObserveOnly() || g.in.Manual, mode, why); guard.Verdict == model.Fail && g.in.Policy.ObserveReason != "" {
		guard.Hint = "on " + g.node() + ", fix what `resilver doctor` reports, or run `resilver rebuild` to rebuild now"
	}
}

// checkLightweightRemedy are the conditions of a cure that needs no copy: it must be certain that this
// node is a replica, or a promoted server would follow its old source again.
func (g *evaluator) checkLightweightRemedy() {
	g.checkMode()
	g.checkPaused()
	g.checkIsReplica()
	d, since := g.in.State.Escalation, g.in.State.Since
	wait := g.require("broken-long-enough", !g.now.Before(d.Due.Time) || g.in.Manual, formatSeconds(g.now.Sub(since.Time)), "the fault may be transient")
	wait.Want = "until " + d.Due.String()
	if wait.Verdict != model.Pass {
		wait.Hint = model.WaitHint(d.Due)
	}
}

// checkIsReplica: this node is a replica.
func (g *evaluator) checkIsReplica() {
	s := g.localRole
	if now := g.in.Recheck; now != nil && now.Self.Writable() { // which gossip may not have yet
		g.require("not-primary", false, "writable", g.node()+" is writable and may have been promoted").Hint = "if it was not promoted, set `read_only` on " + g.node()
		return
	}
	if s.Role == state.RoleUnknown {
		way, self := GuardHintForNode("role-known", g.node()), g.in.View.Nodes[g.in.View.Self]
		if fresh := g.in.Policy.MaxReportAge; self.Writable && g.in.View.PrimaryAvailable(fresh) && !g.in.View.Primary.Matches(self) {
			way = g.in.View.SecondWriterHint(self, fresh)
		}
		g.unknown("role-known", s.Why).Hint = way
		g.unknown("not-primary", s.Why).Hint = way
		return
	}
	g.pass("role-known", string(s.Role))
	g.require("not-primary", s.Role == state.RoleReplica, string(s.Role), g.node()+" is the primary: "+s.Why)
}

func (g *evaluator) checkPaused() {
	const id = "paused"
	i := slices.IndexFunc(g.in.Lease.Pauses, func(p model.Pause) bool { return p.Node == "" || p.Node == g.in.View.Self })
	if i < 0 {
		g.pass(id, "no")
		return
	}
	p := g.in.Lease.Pauses[i]
	pause := fmt.Sprintf("paused by %s: %s", p.By, p.Reason)
	g.require(id, false, pause, pause).Hint = p.Hint()
}

func (g *evaluator) checkRole() {
	g.checkIsReplica()
	if g.in.Drill || g.localRole.Role == state.RolePrimary {
		return // the server stays up
	}
	attached := g.attachedReplicas()
	guard := g.require("no-replicas-attached", len(attached) == 0, listOrNone(attached), "rebuilding "+g.node()+" would disconnect its replicas: "+strings.Join(attached, ", "))
	if guard.Verdict == model.Pass || !g.in.Rejoin {
		return
	}
	if n, is := g.in.View.Nodes[attached[0]]; is && n.Alive { // these follow the primary first
		guard.Hint = fmt.Sprintf("wait until %s replicates from %s, or run `resilver rejoin` on %[1]s to repoint it", attached[0], g.localRole.Primary)
	}
}

// attachedReplicas names who replicates from this node, by what either side says.
func (g *evaluator) attachedReplicas() []string {
	out := state.ReplicasOf(g.in.View, g.in.View.Self)
	if g.in.Facts != nil {
		out = append(out, state.ConnectedReplicas(g.in.View, g.in.Facts.Self, g.in.Policy.MaxReportAge)...)
	}
	if now := g.in.Recheck; now != nil && len(out) == 0 { // by their own answers
		out = append(out, now.Self.Attached...)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func (g *evaluator) checkFault() {
	s, down := g.in.State, g.in.Facts != nil && g.in.Facts.Down != nil
	class := cmp.Or(string(s.Cause().Class), "not diagnosed yet")
	why := "a rebuild would not fix this: " + cmp.Or(s.Cause().Message(), class)
	if s.Fault().ID == state.StoppedByErrant {
		why = reasonNoErrantFound
	}
	lost := down && !g.in.Facts.serverKnown() // whether it is dead is not known, and `resilver rebuild` refuses, too
	way := s.HostFaultHint(g.node())
	if !lost && (down || s.Is(state.Dead)) && way == "" {
		why = "resilver does not rebuild automatically while mysqld is down; run `resilver rebuild` on " + g.node()
	}
	fixable := g.require("fixable-by-rebuild", g.fixableByRebuild() && (!down || g.in.PastPreflight) || g.in.Manual || g.in.Wiped != nil, class, why)
	if lost && fixable.Verdict != model.Pass {
		fixable.Hint = g.in.Facts.Self.Failure.Hint(g.node())
	}
	if way != "" && fixable.Verdict != model.Pass {
		fixable.Hint = way
	}
	if f := g.in.Facts; f != nil && fixable.Verdict == model.Pass && f.AlternativeFix != (CheckResult{}) && !g.in.Manual && !g.in.PastPreflight {
		g.applyAlternativeFix(fixable, f.AlternativeFix)
	}
	lasted := time.Duration(0)
	if !s.Since.IsZero() && s.Escalation.Remedy != state.RemedyNone {
		lasted = g.now.Sub(s.Since.Time)
	}
	long := g.require("broken-long-enough", lasted >= g.in.Policy.BrokenFor || g.in.Manual || g.in.Wiped != nil, formatSeconds(lasted), "the fault may be transient")
	long.Want = formatSeconds(g.in.Policy.BrokenFor)
	if long.Verdict != model.Pass {
		long.Hint = model.WaitHint(state.StampOf(g.now.Add(g.in.Policy.BrokenFor - lasted)))
	}
	others := systemicPeers(g.in, g.now)
	g.require("not-systemic", len(others) == 0 || g.in.rowsAlreadyMatch(), listOrNone(others), "other replicas also diverged, so the cause is upstream: "+strings.Join(others, ", "))
}

// applyAlternativeFix: a copy that would be for nothing is not made.
func (g *evaluator) applyAlternativeFix(fixable *model.Guard, a CheckResult) {
	switch {
	case a.UnknownReason() != "":
		fixable.Verdict, fixable.Reason, fixable.Hint = model.Unknown, a.UnknownReason(), GuardHintForNode(fixable.ID, g.node())
	case a.Problem != "":
		fixable.Verdict, fixable.Reason, fixable.Hint = model.Fail, a.Problem, GuardHintForNode(fixable.ID, g.node())
	}
}

// checkServer: whether this node's own server is known. Where it is not, the guards
// that rest on it are left out: one cause is reported once.
func (g *evaluator) checkServer() {
	f := g.in.Facts
	if f == nil {
		return
	}
	const id = "server"
	seen := ""
	switch d := f.Down; {
	case d == nil:
		g.pass(id, "responding")
	case d.Dead.UnknownReason() != "":
		g.unknown(id, d.describe()+": "+d.Dead.UnknownReason()).Hint = cmp.Or(g.in.State.HostFaultHint(g.node()), f.Self.Failure.Hint(g.node()))
		return
	case d.StopCauseUnknown && !g.in.Manual && g.in.Wiped == nil:
		g.require(id, false, d.describe(), d.describe()+", and the service manager cannot tell a crash from a deliberate stop; run `resilver rebuild` on "+g.node())
	default:
		if dead := g.require(id, d.Dead.Problem == "", d.describe(), d.describe()+": "+d.Dead.Problem); dead.Verdict != model.Pass {
			dead.Hint = cmp.Or(g.in.State.HostFaultHint(g.node()), state.FailureDown.Hint(g.node()))
		}
		seen = ", as last seen"
	}
	if !f.serverKnown() {
		return
	}
	g.checkChannels(seen)
	if src := f.Self.Source(); src != nil {
		g.require("not-delayed", src.Delay == 0, formatSeconds(src.Delay)+seen, g.node()+" is a delayed replica (SOURCE_DELAY)")
		g.require("same-filters", src.Filters == "", textOrNone(src.Filters)+seen, "a clone would include data that the replication filters on "+g.node()+" exclude")
	}
}

func (g *evaluator) checkChannels(seen string) {
	f := g.in.Facts
	n := len(f.Self.Sources)
	why := g.node() + " has several replication channels, and a rebuild restores only one"
	if n == 0 {
		why = g.node() + " has no replication source and may have been promoted"
	}
	if !g.in.Provision { // guard provision wants none
		g.require("single-source", n == 1 || n == 0 && g.in.Rejoin, fmt.Sprint(n)+seen, why)
	}
	g.require("asynchronous", !f.Self.GroupMember, fmt.Sprint(f.Self.GroupMember)+seen, g.node()+" is a Group Replication or Galera member")
}

// describe say since when the server is down.
func (d *DownServer) describe() string {
	if d.Since.IsZero() {
		return "mysqld is not responding"
	}
	return "mysqld is not responding, last seen " + state.StampOf(d.Since).String()
}

func (g *evaluator) checkCluster() {
	g.checkLease()
	b, value := g.in.Lease.Breaker, "closed"
	if b.Open {
		value = "open"
	}
	g.require("breaker", !b.Open, value, "the circuit breaker blocks rebuilds until you run `resilver ack`: "+b.Reason)
	g.checkKeepServing()
}

func (g *evaluator) checkLease() {
	l := g.in.Lease
	if !l.Quorum {
		why := model.ErrNoQuorum.Error()
		if c := model.IsolationOf(g.in.View, l, g.now); c != nil {
			why = c.String()
		}
		g.unknown("lease", why)
	} else {
		held, free := "free", l.Lease == nil || l.Lease.ID == g.in.OwnRebuildID
		if !free {
			held = fmt.Sprintf("rebuild lease held by %s since %s", l.Lease.Holder, l.Lease.Since)
			if state.IsDrill(l.Lease.Trigger) {
				held += ", for a " + l.Lease.Trigger
			}
		}
		if l.Primary.ChangeInProgress() {
			held, free = l.Primary.RoleChange.Condition().Message(), false
		}
		if guard := g.require("lease", free, held, held); guard.Verdict != model.Pass {
			guard.Hint = "wait: this clears automatically when that operation finishes"
		}
	}
}

func (g *evaluator) checkKeepServing() {
	serving := g.servingNodes()
	g.require("keep-serving", len(serving) >= g.in.Policy.KeepServing, listOrNone(serving),
		"too few healthy nodes would remain").Want = fmt.Sprintf("at least %d other nodes", g.in.Policy.KeepServing)
}

// servingNodes names the other nodes that are healthy and in service.
func (g *evaluator) servingNodes() []string {
	return g.in.View.NamesWhere(func(name string, _ state.NodeView) bool {
		return name != g.in.View.Self && g.in.View.StateOf(name, g.localRole.Primary, g.in.Policy.MaxReportAge).May(state.CountAsServing) == state.Yes
	})
}

func listOrNone(list []string) string { return textOrNone(strings.Join(list, ", ")) }

func textOrNone(s string) string {
	if s == "" {
		return "none"
	}
	return s
}

func IDsOf(gs []model.Guard) string {
	ids := ""
	for _, g := range gs {
		ids += g.ID + " "
	}
	return ids
}

func FirstReason(gs []model.Guard) string {
	if f := model.Failing(gs); len(f) > 0 {
		return f[0].Reason
	}
	return ""
}

func formatSeconds(d time.Duration) string { return d.Round(time.Second).String() }
