package role

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// clusterChecks are the guards of a switchover that do not depend on the next primary. Each says what it
// has seen, or why it refuses and how to fix that.
var clusterChecks = []struct {
	id, want string
	judge    func(f *facts) (seen, why, cure string)
}{
	{"lease", "free", (*facts).lease},
	{"primary", "writable, with no source", (*facts).primary},
	{"starts-closed", "read-only after its next start", (*facts).startsClosed},
}

// Overridable are the ids of the guards that an operator may let fail.
func Overridable() []string { return append(promotion.Overridable(), guardFenced) }

// facts are what the guards go by.
type facts struct {
	self, next string
	nodes      []string // all, in order
	standings  map[string]answer[model.Standing]
	primaryNow state.Observation // taken after all others, so it has everything that they have received
	group      model.LeaseState
	closes     answer[bool] // this server will start closed
}

// standingLimit bounds the questions to a node, among which is a login at the next primary.
const standingLimit = 10 * time.Second

// plan chooses the next primary, and judges the switchover to it. Whether the others can log in at a
// candidate is tried only for the one that is first in the ranking, which may then change.
func (k *Keeper) plan(ctx context.Context, r *state.PrimaryRecord, o model.SwitchOrder) (*facts, model.Switched, error) {
	v := k.o.View()
	replicas := v.Which(func(name string, _ state.NodeView) bool { return name != v.Self })
	if len(replicas) == 0 {
		none := model.Guard{ID: promotion.GuardCandidate, Want: "a replica", Verdict: model.Fail, Reason: "there is no other node", Cure: "add a replica: docs/install.md"}
		return nil, model.Switched{From: r.Node, Guards: []model.Guard{none}}, nil
	}

	var f *facts
	var ranking promotion.Ranking
	refusedLogins := map[string]map[string]string{} // by follower, then by candidate
	tried := map[string]bool{}
	for next := cmp.Or(o.To, replicas[0]); ; {
		f = k.gather(ctx, v, next)
		c := &counter{sets: k.o.Server, ctx: ctx}
		if ranking = promotion.Rank(f.cluster(k.o.MaxLag(), o, refusedLogins), c); c.err != nil {
			return nil, model.Switched{From: r.Node}, fmt.Errorf("compare the replicas' GTIDs: %w", c.err)
		}

		// Lag may change the order at each round, so no node is tried more than twice.
		if o.To != "" || ranking[0].Name == next || tried[next] {
			break
		}
		tried[next], next = true, ranking[0].Name
	}

	f.closes.is, f.closes.err = k.o.Manager.MayStartClosed(ctx, f.primaryNow)
	chosen := ranking.Named(f.next)
	if chosen == nil { // the order names this node
		return nil, model.Switched{From: r.Node}, model.ErrChanged
	}
	out := model.Switched{From: r.Node, To: f.next, Guards: append(f.judgeCluster(), chosen.Guards...)}
	if o.To == "" {
		out.PassedOver = ranking.Where(func(c *promotion.Candidate) bool { return c != chosen }).Refused()
	}
	if chosen.Eligible() {
		out.Steps, out.Warnings = f.steps(), f.warnings()
	}
	return f, out, nil
}

func (k *Keeper) gather(ctx context.Context, v state.View, next string) *facts {
	f := &facts{self: k.o.Node, next: next, nodes: v.Names(), group: k.o.Group.State()}
	f.standings = each(f.nodes, func(node string) (model.Standing, error) {
		ctx, cancel := context.WithTimeout(ctx, standingLimit)
		defer cancel()
		return k.party(node).Standing(ctx, next)
	})
	f.primaryNow = k.o.Server.Observe(ctx)
	return f
}

func (f *facts) judgeCluster() (guards []model.Guard) {
	for _, c := range clusterChecks {
		g := model.Guard{ID: c.id, Want: c.want, Verdict: model.Pass}
		if g.Value, g.Reason, g.Cure = c.judge(f); g.Reason != "" {
			g.Verdict = model.Fail
		}
		guards = append(guards, g)
	}
	return guards
}

func (f *facts) own() *model.Standing { return new(f.standings[f.self].is) }

// which names the nodes that have answered so.
func (f *facts) which(is func(node string, s *model.Standing) bool) []string {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(node string) bool {
		a := f.standings[node]
		return a.err != nil || !is(node, &a.is)
	})
}

func (f *facts) answering() []string {
	return f.which(func(string, *model.Standing) bool { return true })
}

func (f *facts) following() []string {
	return f.which(func(node string, s *model.Standing) bool { return s.Follows && node != f.next })
}

func (f *facts) lease() (seen, why, cure string) {
	switch g := f.group; {
	case len(g.Awaited) > 0:
		return "mixed releases", state.AwaitedText(g.Awaited), "upgrade the sidecars"
	case len(g.KeptOut) > 0:
		return "mixed releases", state.KeptOutText(g.KeptOut[0]), "upgrade the sidecars"
	case g.Primary.Switching():
		return "a switchover", g.Primary.Switch.Condition().Words(), "wait for it to finish; `resilver status` shows its progress"
	case g.Lease != nil:
		return "held", fmt.Sprintf("%s holds the rebuild lease (%s, %s)", g.Lease.Holder, g.Lease.Trigger, g.Lease.ID), "wait for it to finish, or run `resilver cancel` on " + g.Lease.Holder
	}
	return "free", "", ""
}

func (f *facts) primary() (seen, why, cure string) {
	switch obs, err := f.own().Observation, f.standings[f.self].err; {
	case err != nil:
		return "unknown", f.self + ": " + err.Error(), "fix that error; if the primary has failed, promote a replica (docs/failover.md)"
	case obs.ServerUUID != f.group.Primary.Server:
		return "another server", f.self + " is not the server that was recorded as the primary", "run `resilver accept --role-only " + quote.Shell(f.self) + "`"
	case !obs.Writable():
		return "read-only", f.self + " is read-only", "run `resilver open` on " + f.self
	case len(obs.Sources) > 0:
		return "has a source", f.self + " has a source itself", "run `STOP REPLICA; RESET REPLICA ALL` on " + f.self
	case obs.GroupMember:
		return "in a group", f.self + " is a member of a replication group", "change the primary with the replication group's own tools"
	}
	return f.self, "", ""
}

const startClosed = "add `read_only=ON` (MySQL: `super_read_only=ON`) to the primary's option file, and remove any `read_only` set with `SET PERSIST`"

func (f *facts) startsClosed() (seen, why, cure string) {
	switch {
	case f.closes.err != nil:
		return "unknown", "cannot determine whether " + f.self + " starts read-only: " + f.closes.err.Error(), "run `resilver doctor` on " + f.self
	case !f.closes.is:
		return "open", "after its next start " + f.self + " would be writable, which risks split brain", startClosed
	}
	return "closed", "", ""
}

// switchOf is the record of the switch as it begins.
func (f *facts) switchOf(r *state.PrimaryRecord, by string) state.Switch {
	own := f.own().Duties
	s := state.Switch{Begun: r.Epoch, Stage: state.StageClosing, From: r.Node, FromServer: r.Server, To: f.next, By: by, Again: r.Switched(), Events: own.Events, SemiSync: own.SemiSync}
	if s.SemiSync == nil {
		return s
	}
	s.Acknowledge = append(f.which(func(_ string, s *model.Standing) bool { return s.Observation.SemiSync.Replica }), f.self)
	for _, node := range f.nodes {
		if f.standings[node].err != nil && r.Switch != nil && slices.Contains(r.Switch.Acknowledge, node) {
			s.Acknowledge = append(s.Acknowledge, node)
		}
	}
	s.Acknowledge = slices.Compact(slices.Sorted(slices.Values(s.Acknowledge)))
	return s
}

// steps say what the switch does.
func (f *facts) steps() []string {
	own := f.own().Duties
	steps := []string{"wait until " + f.next + " has caught up, then block new rebuilds"}
	add := func(is bool, format string, args ...any) {
		if is {
			steps = append(steps, fmt.Sprintf(format, args...))
		}
	}
	add(len(own.Events) > 0, "disable the events on %s (%d)", f.self, len(own.Events))
	add(true, "set %s read-only and disconnect its clients", f.self)
	add(len(own.Privileged) > 0, "block all writes on %s for %s, because some connected accounts bypass read_only", f.self, linger)
	add(true, "wait until %s has applied everything, and record it as the primary; any earlier failure makes %s writable again", f.next, f.self)
	add(true, "repoint %s to %s", strings.Join(f.following(), ", "), f.next)
	add(own.SemiSync != nil, "move the semi-sync source role from %s to %s, and wait for semi-sync replicas", f.self, f.next)
	add(true, "make %s writable and remove its source", f.next)
	add(len(own.Events) > 0, "enable these events on %s", f.next)
	for _, node := range f.nodes {
		add(f.standings[node].err != nil, "%s is unreachable and will be repointed when it returns", node)
	}
	return steps
}

// warnings name the connected accounts that could go on writing to the old primary.
func (f *facts) warnings() []string {
	own := f.own().Duties
	if len(own.Privileged) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("read_only does not stop these connected accounts: %s. If they reconnect to %s after the switchover, their writes succeed there and never reach %s. Fix: run `%s` on the primary, then reconnect these clients.",
		strings.Join(own.Privileged, ", "), f.self, f.next, model.RevokeReadOnlyBypass(own.Grantees))}
}
