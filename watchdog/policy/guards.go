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

// guards collects the verdicts of one decision.
type guards struct {
	in      Input
	now     time.Time
	ownRole state.RoleVerdict
	out     []model.Guard
}

// node is the name of the node being checked.
func (g *guards) node() string { return g.in.View.Self }

// add returns the guard, so that a decision can say more exactly what it wants,
// or what ends a refusal.
func (g *guards) add(id string, ok bool, value, reason string) *model.Guard {
	if ok {
		return g.pass(id, value)
	}
	return g.put(id, model.Fail, value, reason)
}

func (g *guards) pass(id, value string) *model.Guard { return g.put(id, model.Pass, value, "") }

func (g *guards) unknown(id, reason string) *model.Guard {
	return g.put(id, model.Unknown, "unknown", reason)
}

func (g *guards) put(id string, v model.Verdict, value, reason string) *model.Guard {
	row := SpecOf(id)
	cure := ""
	if v != model.Pass {
		cure = GuardHintForNode(id, g.node())
	}
	g.out = append(g.out, model.Guard{id, v, value, row.Want, reason, row.Overridable, cure})
	return &g.out[len(g.out)-1]
}

// answer turns an Answer into a guard: its text is the obstacle.
func (g *guards) answer(id string, a CheckResult) *model.Guard {
	if why := a.UnknownReason(); why != "" {
		return g.unknown(id, why)
	}
	return g.add(id, a.Problem == "", orText(a.Problem), a.Problem)
}

// settings: what configuration and operators say of rebuilds.
func (g *guards) settings() {
	g.mode()
	g.add("node-excluded", !g.in.Policy.Exclude, fmt.Sprint(g.in.Policy.Exclude), "node.rebuild is false on "+g.node())
	g.paused()
}

func (g *guards) mode() {
	mode := "heal"
	if g.in.Policy.ObserveOnly() {
		mode = "observe"
	}
	why := "policy.mode is observe, so automatic healing is off"
	if w := g.in.Policy.ObserveReason; w != "" {
		why = "heal mode was requested, but takes effect on " + g.node() + " only once `resilver doctor` passes: " + w
	}
	if guard := g.add("mode", !g.in.Policy.ObserveOnly() || g.in.Manual, mode, why); guard.Verdict == model.Fail && g.in.Policy.ObserveReason != "" {
		guard.Hint = "on " + g.node() + ", fix what `resilver doctor` reports, or run `resilver rebuild` to rebuild now"
	}
}

// mild are the conditions of a cure that needs no copy: it must be certain that this
// node is a replica, or a promoted server would follow its old source again.
func (g *guards) mild() {
	g.mode()
	g.paused()
	g.known()
	d, since := g.in.State.Escalation, g.in.State.Since
	wait := g.add("broken-long-enough", !g.now.Before(d.Due.Time) || g.in.Manual, seconds(g.now.Sub(since.Time)), "the fault may be transient")
	wait.Want = "until " + d.Due.String()
	if wait.Verdict != model.Pass {
		wait.Hint = model.WaitHint(d.Due)
	}
}

// known: this node is a replica.
func (g *guards) known() {
	s := g.ownRole
	if now := g.in.Recheck; now != nil && now.Self.Writable() { // which gossip may not have yet
		g.add("not-primary", false, "writable", g.node()+" is writable and may have been promoted").Hint = "if it was not promoted, set `read_only` on " + g.node()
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
	g.add("not-primary", s.Role == state.RoleReplica, string(s.Role), g.node()+" is the primary: "+s.Why)
}

func (g *guards) paused() {
	const id = "paused"
	i := slices.IndexFunc(g.in.Lease.Pauses, func(p model.Pause) bool { return p.Node == "" || p.Node == g.in.View.Self })
	if i < 0 {
		g.pass(id, "no")
		return
	}
	p := g.in.Lease.Pauses[i]
	pause := fmt.Sprintf("paused by %s: %s", p.By, p.Reason)
	g.add(id, false, pause, pause).Hint = p.Hint()
}

func (g *guards) role() {
	g.known()
	if g.in.Drill || g.ownRole.Role == state.RolePrimary {
		return // the server stays up
	}
	attached := g.attached()
	guard := g.add("no-replicas-attached", len(attached) == 0, orNone(attached), "rebuilding "+g.node()+" would disconnect its replicas: "+strings.Join(attached, ", "))
	if guard.Verdict == model.Pass || !g.in.Rejoin {
		return
	}
	if n, is := g.in.View.Nodes[attached[0]]; is && n.Alive { // these follow the primary first
		guard.Hint = fmt.Sprintf("wait until %s replicates from %s, or run `resilver rejoin` on %[1]s to repoint it", attached[0], g.ownRole.Primary)
	}
}

// attached names who replicates from this node, by what either side says.
func (g *guards) attached() []string {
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

func (g *guards) fault() {
	s, down := g.in.State, g.in.Facts != nil && g.in.Facts.Down != nil
	class := cmp.Or(string(s.Cause().Class), "not diagnosed yet")
	why := "a rebuild would not fix this: " + cmp.Or(s.Cause().Message(), class)
	if s.Fault().ID == state.StoppedByErrant {
		why = noneErrant
	}
	lost := down && !g.in.Facts.known() // whether it is dead is not known, and `resilver rebuild` refuses, too
	way := s.HostFaultHint(g.node())
	if !lost && (down || s.Is(state.Dead)) && way == "" {
		why = "resilver does not rebuild automatically while mysqld is down; run `resilver rebuild` on " + g.node()
	}
	fixable := g.add("fixable-by-rebuild", g.curable() && (!down || g.in.PastPreflight) || g.in.Manual || g.in.Wiped != nil, class, why)
	if lost && fixable.Verdict != model.Pass {
		fixable.Hint = g.in.Facts.Self.Failure.Hint(g.node())
	}
	if way != "" && fixable.Verdict != model.Pass {
		fixable.Hint = way
	}
	if f := g.in.Facts; f != nil && fixable.Verdict == model.Pass && f.AlternativeFix != (CheckResult{}) && !g.in.Manual && !g.in.PastPreflight {
		g.milder(fixable, f.AlternativeFix)
	}
	lasted := time.Duration(0)
	if !s.Since.IsZero() && s.Escalation.Remedy != state.RemedyNone {
		lasted = g.now.Sub(s.Since.Time)
	}
	long := g.add("broken-long-enough", lasted >= g.in.Policy.BrokenFor || g.in.Manual || g.in.Wiped != nil, seconds(lasted), "the fault may be transient")
	long.Want = seconds(g.in.Policy.BrokenFor)
	if long.Verdict != model.Pass {
		long.Hint = model.WaitHint(state.StampOf(g.now.Add(g.in.Policy.BrokenFor - lasted)))
	}
	others := systemic(g.in, g.now)
	g.add("not-systemic", len(others) == 0 || g.in.already(), orNone(others), "other replicas also diverged, so the cause is upstream: "+strings.Join(others, ", "))
}

// milder: a copy that would be for nothing is not made.
func (g *guards) milder(fixable *model.Guard, a CheckResult) {
	switch {
	case a.UnknownReason() != "":
		fixable.Verdict, fixable.Reason, fixable.Hint = model.Unknown, a.UnknownReason(), GuardHintForNode(fixable.ID, g.node())
	case a.Problem != "":
		fixable.Verdict, fixable.Reason, fixable.Hint = model.Fail, a.Problem, GuardHintForNode(fixable.ID, g.node())
	}
}

// server: whether this node's own server is known. Where it is not, the guards
// that rest on it are left out: one cause is reported once.
func (g *guards) server() {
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
		g.unknown(id, d.words()+": "+d.Dead.UnknownReason()).Hint = cmp.Or(g.in.State.HostFaultHint(g.node()), f.Self.Failure.Hint(g.node()))
		return
	case d.StopCauseUnknown && !g.in.Manual && g.in.Wiped == nil:
		g.add(id, false, d.words(), d.words()+", and the service manager cannot tell a crash from a deliberate stop; run `resilver rebuild` on "+g.node())
	default:
		if dead := g.add(id, d.Dead.Problem == "", d.words(), d.words()+": "+d.Dead.Problem); dead.Verdict != model.Pass {
			dead.Hint = cmp.Or(g.in.State.HostFaultHint(g.node()), state.FailureDown.Hint(g.node()))
		}
		seen = ", as last seen"
	}
	if !f.known() {
		return
	}
	g.channels(seen)
	if src := f.Self.Source(); src != nil {
		g.add("not-delayed", src.Delay == 0, seconds(src.Delay)+seen, g.node()+" is a delayed replica (SOURCE_DELAY)")
		g.add("same-filters", src.Filters == "", orText(src.Filters)+seen, "a clone would include data that the replication filters on "+g.node()+" exclude")
	}
}

func (g *guards) channels(seen string) {
	f := g.in.Facts
	n := len(f.Self.Sources)
	why := g.node() + " has several replication channels, and a rebuild restores only one"
	if n == 0 {
		why = g.node() + " has no replication source and may have been promoted"
	}
	if !g.in.Provision { // guard provision wants none
		g.add("single-source", n == 1 || n == 0 && g.in.Rejoin, fmt.Sprint(n)+seen, why)
	}
	g.add("asynchronous", !f.Self.GroupMember, fmt.Sprint(f.Self.GroupMember)+seen, g.node()+" is a Group Replication or Galera member")
}

// words say since when the server is down.
func (d *DownServer) words() string {
	if d.Since.IsZero() {
		return "mysqld is not responding"
	}
	return "mysqld is not responding, last seen " + state.StampOf(d.Since).String()
}

func (g *guards) cluster() {
	g.lease()
	b, value := g.in.Lease.Breaker, "closed"
	if b.Open {
		value = "open"
	}
	g.add("breaker", !b.Open, value, "the circuit breaker blocks rebuilds until you run `resilver ack`: "+b.Reason)
	g.keepServing()
}

func (g *guards) lease() {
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
		if guard := g.add("lease", free, held, held); guard.Verdict != model.Pass {
			guard.Hint = "wait: this clears automatically when that operation finishes"
		}
	}
}

func (g *guards) keepServing() {
	serving := g.serving()
	g.add("keep-serving", len(serving) >= g.in.Policy.KeepServing, orNone(serving),
		"too few healthy nodes would remain").Want = fmt.Sprintf("at least %d other nodes", g.in.Policy.KeepServing)
}

// serving names the other nodes that are healthy and in service.
func (g *guards) serving() []string {
	return g.in.View.NamesWhere(func(name string, _ state.NodeView) bool {
		return name != g.in.View.Self && g.in.View.StateOf(name, g.ownRole.Primary, g.in.Policy.MaxReportAge).May(state.CountAsServing) == state.Yes
	})
}

func orNone(list []string) string { return orText(strings.Join(list, ", ")) }

func orText(s string) string {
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

func seconds(d time.Duration) string { return d.Round(time.Second).String() }
