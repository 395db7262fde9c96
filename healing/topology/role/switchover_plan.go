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
	{"lease", "free", (*switchoverFacts).checkClusterIdle},
	{"primary", "writable, with no source", (*switchoverFacts).checkPrimary},
	{"starts-closed", "read-only after its next start", (*switchoverFacts).checkStartsReadOnly},
}

// OverridableGuards are the ids of the guards that an operator may let fail.
func OverridableGuards() []string { return append(promotion.OverridableGuards(), guardFenced) }

// switchoverFacts are what the guards go by.
type switchoverFacts struct {
	self, candidate string
	nodes           []string // all, in order
	statuses        map[string]peerResult[model.SwitchoverStatus]
	primaryNow      state.Observation // taken after all others, so it has everything that they have received
	consensus       model.LeaseState
	startsReadOnly  peerResult[bool] // this server will start closed
}

// switchoverStatusTimeout bounds the questions to a node, among which is a login at the next primary.
const switchoverStatusTimeout = 10 * time.Second

// planSwitchover chooses the next primary, and judges the switchover to it. Whether the others can log in at a
// candidate is tried only for the one that is first in the ranking, which may then change.
func (k *Reconciler) planSwitchover(ctx context.Context, r *state.PrimaryRecord, o model.SwitchoverRequest) (*switchoverFacts, model.SwitchoverResult, error) {
	v := k.opts.View()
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
		f = k.gatherFacts(ctx, v, next)
		c := &gtidCalculator{gtidArithmetic: k.opts.Server, ctx: ctx}
		if ranking = promotion.Rank(f.cluster(k.opts.MaxLag(), o, refusedLogins), c); c.err != nil {
			return nil, model.SwitchoverResult{From: r.Node}, fmt.Errorf("compare the replicas' GTIDs: %w", c.err)
		}

		// Lag may change the order at each round, so no node is tried more than twice.
		if o.To != "" || ranking[0].Name == next || tried[next] {
			break
		}
		tried[next], next = true, ranking[0].Name
	}

	f.startsReadOnly.value, f.startsReadOnly.err = k.opts.ServiceManager.CanStartReadOnly(ctx, f.primaryNow)
	chosen := ranking.ByName(f.candidate)
	if chosen == nil { // the order names this node
		return nil, model.SwitchoverResult{From: r.Node}, model.ErrStateChanged
	}
	out := model.SwitchoverResult{From: r.Node, To: f.candidate, Guards: append(f.clusterGuards(), chosen.Guards...)}
	if o.To == "" {
		out.Ineligible = ranking.Filter(func(c *promotion.Candidate) bool { return c != chosen }).Refused()
	}
	if chosen.Eligible() {
		out.Steps, out.Warnings = f.steps(), f.warnings()
	}
	return f, out, nil
}

func (k *Reconciler) gatherFacts(ctx context.Context, v state.View, next string) *switchoverFacts {
	f := &switchoverFacts{self: k.opts.Node, candidate: next, nodes: v.Names(), consensus: k.opts.Consensus.State()}
	f.statuses = askAll(f.nodes, func(node string) (model.SwitchoverStatus, error) {
		ctx, cancel := context.WithTimeout(ctx, switchoverStatusTimeout)
		defer cancel()
		return k.peer(node).SwitchoverStatus(ctx, next)
	})
	f.primaryNow = k.opts.Server.Observe(ctx)
	return f
}

func (f *switchoverFacts) clusterGuards() (guards []model.Guard) {
	for _, c := range clusterChecks {
		g := model.Guard{ID: c.id, Want: c.want, Verdict: model.Pass}
		if g.Value, g.Reason, g.Hint = c.judge(f); g.Reason != "" {
			g.Verdict = model.Fail
		}
		guards = append(guards, g)
	}
	return guards
}

func (f *switchoverFacts) primaryStatus() *model.SwitchoverStatus {
	return new(f.statuses[f.self].value)
}

// nodesWhere names the nodes that have answered so.
func (f *switchoverFacts) nodesWhere(is func(node string, s *model.SwitchoverStatus) bool) []string {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(node string) bool {
		a := f.statuses[node]
		return a.err != nil || !is(node, &a.value)
	})
}

func (f *switchoverFacts) reachableNodes() []string {
	return f.nodesWhere(func(string, *model.SwitchoverStatus) bool { return true })
}

func (f *switchoverFacts) nodesToRepoint() []string {
	return f.nodesWhere(func(node string, s *model.SwitchoverStatus) bool { return s.WillRepoint && node != f.candidate })
}

func (f *switchoverFacts) checkClusterIdle() (seen, why, cure string) {
	switch g := f.consensus; {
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

func (f *switchoverFacts) checkPrimary() (seen, why, cure string) {
	switch obs, err := f.primaryStatus().Observation, f.statuses[f.self].err; {
	case err != nil:
		return "unknown", f.self + ": " + err.Error(), "fix that error; if the primary has failed, promote a replica (docs/failover.md)"
	case obs.ServerUUID != f.consensus.Primary.Server:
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

const startReadOnlyHint = "add `read_only=ON` (MySQL: `super_read_only=ON`) to the primary's option file, and remove any `read_only` set with `SET PERSIST`"

func (f *switchoverFacts) checkStartsReadOnly() (seen, why, cure string) {
	switch {
	case f.startsReadOnly.err != nil:
		return "unknown", "cannot determine whether " + f.self + " starts read-only: " + f.startsReadOnly.err.Error(), "run `resilver doctor` on " + f.self
	case !f.startsReadOnly.value:
		return "open", "after its next start " + f.self + " would be writable, which risks split brain", startReadOnlyHint
	}
	return "closed", "", ""
}

// roleChange is the record of the switch as it begins.
func (f *switchoverFacts) roleChange(r *state.PrimaryRecord, by string) state.RoleChange {
	own := f.primaryStatus().PrimarySettings
	s := state.RoleChange{StartEpoch: r.Epoch, Stage: state.StageDemoting, From: r.Node, FromServer: r.Server, To: f.candidate, By: by, FromWasPromoted: r.PromotedByResilver(), Events: own.Events, SemiSync: own.SemiSync}
	if s.SemiSync == nil {
		return s
	}
	s.SemiSyncReplicas = append(f.nodesWhere(func(_ string, s *model.SwitchoverStatus) bool { return s.Observation.SemiSync.Replica }), f.self)
	for _, node := range f.nodes {
		if f.statuses[node].err != nil && r.RoleChange != nil && slices.Contains(r.RoleChange.SemiSyncReplicas, node) {
			s.SemiSyncReplicas = append(s.SemiSyncReplicas, node)
		}
	}
	s.SemiSyncReplicas = slices.Compact(slices.Sorted(slices.Values(s.SemiSyncReplicas)))
	return s
}

// steps say what the switch does.
func (f *switchoverFacts) steps() []string {
	own := f.primaryStatus().PrimarySettings
	steps := []string{"wait until " + f.candidate + " has caught up, then block new rebuilds"}
	add := func(is bool, format string, args ...any) {
		if is {
			steps = append(steps, fmt.Sprintf(format, args...))
		}
	}
	add(len(own.Events) > 0, "disable the events on %s (%d)", f.self, len(own.Events))
	add(true, "set %s read-only and disconnect its clients", f.self)
	add(len(own.Privileged) > 0, "block all writes on %s for %s, because some connected accounts bypass read_only", f.self, readLockHold)
	add(true, "wait until %s has applied everything, and record it as the primary; any earlier failure makes %s writable again", f.candidate, f.self)
	add(true, "repoint %s to %s", strings.Join(f.nodesToRepoint(), ", "), f.candidate)
	add(own.SemiSync != nil, "move the semi-sync source role from %s to %s, and wait for semi-sync replicas", f.self, f.candidate)
	add(true, "make %s writable and remove its source", f.candidate)
	add(len(own.Events) > 0, "enable these events on %s", f.candidate)
	for _, node := range f.nodes {
		add(f.statuses[node].err != nil, "%s is unreachable and will be repointed when it returns", node)
	}
	return steps
}

// warnings name the connected accounts that could go on writing to the old primary.
func (f *switchoverFacts) warnings() []string {
	own := f.primaryStatus().PrimarySettings
	if len(own.Privileged) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("read_only does not stop these connected accounts: %s. If they reconnect to %s after the switchover, their writes succeed there and never reach %s. Fix: run `%s` on the primary, then reconnect these clients.",
		strings.Join(own.Privileged, ", "), f.self, f.candidate, model.RevokeReadOnlyBypass(own.Grantees))}
}
