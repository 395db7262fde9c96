package consensus

import (
	"fmt"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// drill requests the lease with the given trigger, under limits that allow one attempt.
func (fx *stateFixture) drill(node, id string, trigger string) commandResult {
	req := leaseRequest(id)
	req.Trigger = trigger
	req.Budget = model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: time.Hour}
	return fx.acquire(node, req)
}

// Whatever its outcome, a drill charges no budget, starts no cooldown and does not open the breaker. It is granted
// regardless of the budgets.
func TestDrillsAreNotRateLimited(t *testing.T) {
	for _, trigger := range []string{state.TriggerDrill, state.TriggerBackup} {
		fx := newStateFixture(t)
		for i, outcome := range []model.Result{model.Failed, model.Failed, model.Failed, model.Failed, model.RolledBack, model.Cancelled, model.Healed} {
			a := fx.drill("db2", fmt.Sprint("d", i), trigger)
			fx.wantCode(codeOK, a)
			fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: outcome}))
		}
		a := fx.drill("db2", "lost", trigger)
		fx.wantCode(codeOK, a)
		fx.wantCode(codeOK, fx.do(command{Op: opExpire, Token: a.Lease.Token, Renewed: a.Lease.Renewed}))
		if fx.state.Breaker.Open || len(fx.state.Charges) != 0 || fx.state.Nodes["db2"] != (model.NodeAttempts{}) {
			t.Fatalf("%s: breaker %+v, charges %+v, node %+v", trigger, fx.state.Breaker, fx.state.Charges, fx.state.Nodes["db2"])
		}
		fx.wantCode(codeOK, fx.drill("db2", "r", state.TriggerAuto)) // within a budget of one, without cooldown
	}
}

// The drill follows failed rebuilds, after which an ack has closed the breaker.
func TestFailedDrillDoesNotReopenTheBreaker(t *testing.T) {
	fx := newStateFixture(t)
	for i := range maxConsecutiveFailures {
		fx.rebuild("db2", fmt.Sprint("r", i), false, model.Record{Outcome: model.Failed})
	}
	fx.wantCode(codeOK, fx.do(command{Op: opAck, Operator: "ann"}))
	a := fx.drill("db2", "d", state.TriggerDrill)
	fx.wantCode(codeOK, a)
	fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: model.Failed}))
	if fx.state.Breaker.Open {
		t.Errorf("the breaker is open: %s", fx.state.Breaker.Reason)
	}
}

// The holder of a drill's lease must never be able to stop a server.
func TestDrillNeverEntersCritical(t *testing.T) {
	fx := newStateFixture(t)
	a := fx.drill("db2", "d", state.TriggerDrill)
	fx.wantCode(codeOK, a)
	fx.wantCode(codeStale, fx.do(command{Op: opEnterCritical, Node: "db2", Token: a.Lease.Token}))
	if fx.state.Lease.Phase != model.PhaseCopying {
		t.Errorf("phase %s", fx.state.Lease.Phase)
	}
	fx.wantGuard("lease", fx.acquire("db3", leaseRequest("r")))
	fx.do(command{Op: opPause, Pause: &model.Pause{By: "ann", Reason: "x"}})
	fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: model.Passed}))
	if got := fx.state.History[0]; got.Outcome != model.Passed || got.Trigger != state.TriggerDrill {
		t.Errorf("the record is %+v", got)
	}
	fx.wantGuard("paused", fx.drill("db2", "e", state.TriggerDrill))
}

func TestOpenBreakerStopsDrillsButNoBackups(t *testing.T) {
	for trigger, granted := range map[string]bool{state.TriggerDrill: false, state.TriggerBackup: true} {
		fx := newStateFixture(t)
		for i := range maxConsecutiveFailures {
			fx.rebuild("db2", fmt.Sprint("r", i), false, model.Record{Outcome: model.Failed})
		}

		result := fx.drill("db2", "d", trigger)
		if (result.Code == codeOK) != granted {
			t.Fatalf("%s: %+v", trigger, result)
		}
		if granted {
			fx.wantCode(codeOK, fx.release("db2", result.Lease.Token, model.Record{Outcome: model.Passed}))
		}
		if !fx.state.Breaker.Open {
			t.Errorf("a %s has closed the breaker", trigger)
		}
	}
}
