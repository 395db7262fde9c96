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
	judge    func(f *switchoverFacts) (seen, why, cure string)
}{
	{"lease", "free", (*switchoverFacts).lease},
	{"primary", "writable, with no source", (*switchoverFacts).primary},
	{"starts-closed", "read-only after its next start", (*switchoverFacts).startsClosed},
}

// OverridableGuards are the ids of the guards that an operator may let fail.
func OverridableGuards() []string { return append(promotion.OverridableGuards(), guardFenced) }

// switchoverFacts are what the guards go by.
type switchoverFacts struct {
	self, next string
	nodes      []string // all, in order
	standings  map[string]peerResult[model.SwitchoverStatus]
	primaryNow state.Observation // taken after all others, so it has everything that they have received
	group      model.LeaseState
	closes     peerResult[bool] // this server will start closed
}

// standingLimit bounds the questions to a node, among which is a login at the next primary.
const standingLimit = 10 * time.Second

// plan chooses the next primary, and judges the switchover to it. Whether the others can log in at a
// candidate is tried only for the one that is first in the ranking, which may then change.
func (k *Reconciler) plan(ctx context.Context, r *state.PrimaryRecord, o model.SwitchoverRequest) (*switchoverFacts, model.SwitchoverResult, error) {
	v := k.o.View()
	replicas := v.NamesWhere(func(name string, _ state.NodeView) bool { return name != v.Self })
	if len(replicas) == 0 {
		none := model.Guard{ID: promotion.GuardCandidate, Want: "a replica", Verdict: model.Fail, Reason: "there is no other node", Hint: "add a replica: docs/install.md"}
		return nil, model.SwitchoverResult{From: r.Node, Guards: []model.Guard{none}}, nil
	}

	var f *switchoverFacts
	var ranking promotion.Ranking
	refusedLogins := map[string]map[string]string{} // by follower, then by candidate
	tried := map[string]bool{}
	for next := cmp.Or(o.To, replicas[0]); ; {
		f = k.gather(ctx, v, next)
		c := &gtidCalculator{gtidArithmetic: k.o.Server, ctx: ctx}
		if ranking = promotion.Rank(f.cluster(k.o.MaxLag(), o, refusedLogins), c); c.err != nil {
			return nil, model.SwitchoverResult{From: r.Node}, fmt.Errorf("compare the replicas' GTIDs: %w", c.err)
		}

		// Lag may change the order at each round, so no node is tried more than twice.
		if o.To != "" || ranking[0].Name == next || tried[next] {
			break
		}
		tried[next], next = true, ranking[0].Name
	}

	f.closes.is, f.closes.err = k.o.ServiceManager.CanStartReadOnly(ctx, f.primaryNow)
	chosen := ranking.ByName(f.next)
	if chosen == nil { // the order names this node
		return nil, model.SwitchoverResult{From: r.Node}, model.ErrStateChanged
	}
	out := model.SwitchoverResult{From: r.Node, To: f.next, Guards: append(f.judgeCluster(), chosen.Guards...)}
	if o.To == "" {
		out.Ineligible = ranking.Filter(func(c *promotion.Candidate) bool { return c != chosen }).Refused()
	}
	if chosen.Eligible() {
		out.Steps, out.Warnings = f.steps(), f.warnings()
	}
	return f, out, nil
}

func (k *Reconciler) gather(ctx context.Context, v state.View, next string) *switchoverFacts {
	f := &switchoverFacts{self: k.o.Node, next: next, nodes: v.Names(), group: k.o.Consensus.State()}
	f.standings = each(f.nodes, func(node string) (model.SwitchoverStatus, error) {
		ctx, cancel := context.WithTimeout(ctx, standingLimit)
		defer cancel()
		return k.party(node).SwitchoverStatus(ctx, next)
	})
	f.primaryNow = k.o.Server.Observe(ctx)
	return f
}

func (f *switchoverFacts) judgeCluster() (guards []model.Guard) {
	for _, c := range clusterChecks {
		g := model.Guard{ID: c.id, Want: c.want, Verdict: model.Pass}
		if g.Value, g.Reason, g.Hint = c.judge(f); g.Reason != "" {
			g.Verdict = model.Fail
		}
		guards = append(guards, g)
	}
	return guards
}

func (f *switchoverFacts) own() *model.SwitchoverStatus { return new(f.standings[f.self].is) }

// which names the nodes that have answered so.
func (f *switchoverFacts) which(is func(node string, s *model.SwitchoverStatus) bool) []string {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(node string) bool {
		a := f.standings[node]
		return a.err != nil || !is(node, &a.is)
	})
}

func (f *switchoverFacts) answering() []string {
	return f.which(func(string, *model.SwitchoverStatus) bool { return true })
}

func (f *switchoverFacts) following() []string {
	return f.which(func(node string, s *model.SwitchoverStatus) bool { return s.WillRepoint && node != f.next })
}

func (f *switchoverFacts) lease() (seen, why, cure string) {
	switch g := f.group; {
	case len(g.AwaitingUpgrade) > 0:
		return "mixed releases", state.UpgradePendingMessage(g.AwaitingUpgrade), "upgrade the sidecars"
	case len(g.Downgraded) > 0:
		return "mixed releases", state.OutdatedSidecarMessage(g.Downgraded[0]), "upgrade the sidecars"
	case g.Primary.ChangeInProgress():
		return "a switchover", g.Primary.RoleChange.Condition().Message(), "wait for it to finish; `resilver status` shows its progress"
	case g.Lease != nil:
		return "held", fmt.Sprintf("%s holds the rebuild lease (%s, %s)", g.Lease.Holder, g.Lease.Trigger, g.Lease.ID), "wait for it to finish, or run `resilver cancel` on " + g.Lease.Holder
	}
	return "free", "", ""
}

func (f *switchoverFacts) primary() (seen, why, cure string) {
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

func (f *switchoverFacts) startsClosed() (seen, why, cure string) {
	switch {
	case f.closes.err != nil:
		return "unknown", "cannot determine whether " + f.self + " starts read-only: " + f.closes.err.Error(), "run `resilver doctor` on " + f.self
	case !f.closes.is:
		return "open", "after its next start " + f.self + " would be writable, which risks split brain", startClosed
	}
	return "closed", "", ""
}

// switchOf is the record of the switch as it begins.
func (f *switchoverFacts) switchOf(r *state.PrimaryRecord, by string) state.RoleChange {
	own := f.own().PrimarySettings
	s := state.RoleChange{StartEpoch: r.Epoch, Stage: state.StageDemoting, From: r.Node, FromServer: r.Server, To: f.next, By: by, FromWasPromoted: r.PromotedByResilver(), Events: own.Events, SemiSync: own.SemiSync}
	if s.SemiSync == nil {
		return s
	}
	s.SemiSyncReplicas = append(f.which(func(_ string, s *model.SwitchoverStatus) bool { return s.Observation.SemiSync.Replica }), f.self)
	for _, node := range f.nodes {
		if f.standings[node].err != nil && r.RoleChange != nil && slices.Contains(r.RoleChange.SemiSyncReplicas, node) {
			s.SemiSyncReplicas = append(s.SemiSyncReplicas, node)
		}
	}
	s.SemiSyncReplicas = slices.Compact(slices.Sorted(slices.Values(s.SemiSyncReplicas)))
	return s
}

// steps say what the switch does.
func (f *switchoverFacts) steps() []string {
	own := f.own().PrimarySettings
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
func (f *switchoverFacts) warnings() []string {
	own := f.own().PrimarySettings
	if len(own.Privileged) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("read_only does not stop these connected accounts: %s. If they reconnect to %s after the switchover, their writes succeed there and never reach %s. Fix: run `%s` on the primary, then reconnect these clients.",
		strings.Join(own.Privileged, ", "), f.self, f.next, model.RevokeReadOnlyBypass(own.Grantees))}
}
