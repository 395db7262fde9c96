package consensus

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// The test applies random commands and repeats. After each, it checks that tokens only increase, that a lease is
// granted only while it is free, that a critical lease is ended only by its holder or by an ack once it is overdue,
// that budgets are respected, and that a repeat gets the first result.
func TestMachineInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newClusterState()
		s.apply(1, command{Version: commandVersion, RequestID: "init", Op: opInit, ID: "c1"})
		now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		index := uint64(1)
		var past []command
		first := map[string]commandResult{}
		budget := model.Budget{NodePerDay: 2, ClusterPerHour: 3, Cooldown: time.Minute}
		for i := range rapid.IntRange(1, 120).Draw(t, "steps") {
			index += uint64(rapid.IntRange(1, 3).Draw(t, "gap"))
			now = now.Add(time.Duration(rapid.IntRange(-60, 1200).Draw(t, "sec")) * time.Second)
			var c command
			if len(past) > 0 && rapid.IntRange(0, 5).Draw(t, "repeat") == 0 {
				c = past[max(0, len(past)-1-rapid.IntRange(0, 10).Draw(t, "back"))]
			} else {
				c = drawCommand(t, s, i, budget)
			}
			c.At = now.UnixMilli()
			var before grant
			held := s.Lease != nil
			if held {
				before = *s.Lease
			}
			last := s.LastToken
			a := applyAndCrossCheck(t, s, index, c)
			if old, ok := first[c.RequestID]; ok {
				if !reflect.DeepEqual(a, old) {
					t.Fatalf("repeat of %s got %+v, first %+v", c.RequestID, a, old)
				}
				continue
			}
			past, first[c.RequestID] = append(past, c), a
			checkStep(t, s, c, a, held, before, last)
		}
	})
}

// applyAndCrossCheck applies a command to s. For some commands, it also checks that applying them through the document
// gives the same result and state.
func applyAndCrossCheck(t *rapid.T, s *clusterState, index uint64, c command) commandResult {
	if index%32 != 0 {
		return s.apply(index, c)
	}
	copied := *s
	a, err := applyViaDocument(&copied, index, c)
	s.Serial = index
	if b := s.apply(index, c); err != nil || !reflect.DeepEqual(comparableResult(a), comparableResult(b)) || firstDifference(t, copied, s) != "" {
		t.Fatalf("%s by the document: %+v, %+v, %v; by the ledger %+v, %+v", c.Op, a, copied, err, b, s)
	}
	return a
}

// checkStep checks the invariants after one command.
func checkStep(
	t *rapid.T, s *clusterState, cmd command, result commandResult, wasHeld bool, before grant, previousToken uint64,
) {
	issuedToken := s.LastToken > previousToken
	acquired := cmd.Op == opAcquire && result.Code == codeOK
	if s.LastToken < previousToken {
		t.Fatalf("token went from %d to %d", previousToken, s.LastToken)
	}
	if issuedToken && (wasHeld || !acquired) {
		t.Fatalf("granted over %+v by %+v", before, cmd)
	}

	if wasHeld && s.Lease != nil && (s.Lease.Token != before.Token || s.Lease.Holder != before.Holder) {
		t.Fatalf("lease %+v became %+v", before, s.Lease)
	}
	if wasHeld && s.Lease == nil && before.Phase == model.PhaseCritical {
		byHolder := cmd.Op == opRelease && cmd.Node == before.Holder && cmd.Token == before.Token
		byAck := cmd.Op == opAck && before.Overdue
		if !byHolder && !byAck {
			t.Fatalf("critical lease ended by %+v", cmd)
		}
	}

	if !acquired || !issuedToken {
		return
	}
	if s.activePause(cmd.Node) != nil {
		t.Fatal("granted while paused")
	}
	if len(cmd.Request.Override) > 0 {
		return
	}
	for _, limit := range s.RateLimits(model.AttemptClone, cmd.Request.Budget, cmd.Node, time.UnixMilli(s.Clock)) {
		if limit.Used > limit.Max {
			t.Fatalf("granted over %+v", limit)
		}
	}
	if s.Breaker.Open {
		t.Fatal("granted with an open breaker")
	}
}

// drawCommand draws a random command, preferably one that matches the current lease.
func drawCommand(t *rapid.T, s *clusterState, i int, budget model.Budget) command {
	nodes := []string{"db1", "db2", "db3"}
	ops := []op{opAcquire, opAcquire, opAcquire, opRenew, opEnterCritical, opRelease, opRelease,
		opExpire, opOverdue, opPause, opResume, opAck, opAccept, "nonsense"}
	c := command{
		Version: commandVersion, RequestID: fmt.Sprint("r", i), Op: rapid.SampledFrom(ops).Draw(t, "op"),
		Node: rapid.SampledFrom(nodes).Draw(t, "node"), TTL: time.Minute,
	}
	if g := s.Lease; g != nil && rapid.IntRange(0, 4).Draw(t, "fits") > 0 {
		c.Token, c.Renewed, c.ID = g.Token, g.Renewed, g.ID
		if c.Op != opAcquire {
			c.Node = g.Holder
		}
	}
	outcomes := []model.Result{model.Healed, model.Healed, model.Failed, model.Cancelled, model.RolledBack, ""}
	switch c.Op {
	case opAcquire:
		c.Request = &model.LeaseRequest{ID: fmt.Sprint("b", i), Donor: rapid.SampledFrom(nodes).Draw(t, "donor"), Budget: budget}
		if rapid.IntRange(0, 9).Draw(t, "override") == 0 {
			c.Request.Override = []string{"budget-node", "budget-cluster", "cooldown", "breaker"}
		}
	case opRelease:
		c.Record = &model.Record{
			Outcome:      rapid.SampledFrom(outcomes).Draw(t, "outcome"),
			NotAttempted: rapid.Bool().Draw(t, "untouched"),
		}
	case opPause:
		c.Pause = &model.Pause{By: "x", Until: state.StampOf(time.UnixMilli(s.Clock + 60_000))}
	}
	return c
}

// After any history, the budget and cooldown guards of package policy predict how the state machine responds to an
// acquire.
func TestPolicyGuardsAgreeWithTheStateMachine(t *testing.T) {
	budget := model.Budget{NodePerDay: 2, ClusterPerHour: 3, Cooldown: time.Minute}
	refused := map[string]int{}
	rapid.Check(t, func(t *rapid.T) {
		m := newStateMachine(newRecordCache(&removalList{}))
		s := m.state
		s.apply(1, command{Version: commandVersion, RequestID: "init", Op: opInit, ID: "c1"})
		now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
		for i := range rapid.IntRange(1, 150).Draw(t, "steps") {
			now = now.Add(time.Duration(rapid.IntRange(-60_000, 1_200_000).Draw(t, "ms")) * time.Millisecond)
			c := drawCommand(t, s, i, budget)
			c.At = now.UnixMilli()
			s.apply(uint64(i+2), c)
			if s.Lease != nil {
				continue
			}
			for _, node := range []string{"db1", "db2", "db3"} {
				machine, guard := "", ""
				if r := s.checkAcquire(node, &model.LeaseRequest{ID: "new", Donor: "db4", Budget: budget, Override: []string{"breaker"}}); r != nil {
					machine = r.Guard
				}
				d := policy.Decide(policy.Input{View: state.View{Self: node}, Lease: m.view(now), Policy: policy.Policy{Policy: config.Policy{
					Budget: config.Budget{NodePerDay: budget.NodePerDay, ClusterPerHour: budget.ClusterPerHour}, Cooldown: budget.Cooldown}}}, now)
				for _, g := range model.Failing(d.Guards) {
					if guard == "" && slices.Contains([]string{"budget-node", "budget-cluster", "cooldown"}, g.ID) {
						guard = g.ID
					}
				}
				if refused[machine]++; machine != guard && machine != "paused" {
					t.Fatalf("%s: the machine refuses by %q, the guards by %q", node, machine, guard)
				}
			}
		}
	})
	for _, guard := range []string{"", "budget-node", "budget-cluster", "cooldown"} {
		if refused[guard] == 0 {
			t.Errorf("never seen: refused by %q", guard)
		}
	}
}
