package consensus

import (
	"fmt"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (w *stateFixture) drill(node, id string, trigger string) commandResult {
	req := leaseRequest(id)
	req.Trigger = trigger
	req.Budget = model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: time.Hour}
	return w.acquire(node, req)
}

// TestDrillsAreNotRateLimited: drills that fail, are lost or are released with
// whatever outcome charge no budget, begin no cooldown and open no breaker; and
// they are granted whatever the budgets say.
func TestDrillsAreNotRateLimited(t *testing.T) {
	for _, trigger := range []string{state.TriggerDrill, state.TriggerBackup} {
		w := newStateFixture(t)
		for i, outcome := range []model.Result{model.Failed, model.Failed, model.Failed, model.Failed, model.RolledBack, model.Cancelled, model.Healed} {
			a := w.drill("db2", fmt.Sprint("d", i), trigger)
			w.wantCode(codeOK, a)
			w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: outcome}))
		}
		a := w.drill("db2", "lost", trigger)
		w.wantCode(codeOK, a)
		w.wantCode(codeOK, w.do(command{Op: opExpire, Token: a.Lease.Token, Renewed: a.Lease.Renewed}))
		if w.state.Breaker.Open || len(w.state.Charges) != 0 || w.state.Nodes["db2"] != (model.NodeAttempts{}) {
			t.Fatalf("%s: breaker %+v, charges %+v, node %+v", trigger, w.state.Breaker, w.state.Charges, w.state.Nodes["db2"])
		}
		w.wantCode(codeOK, w.drill("db2", "r", state.TriggerAuto)) // within a budget of one, without cooldown
	}
}

// TestFailedDrillDoesNotReopenTheBreaker: a drill that fails after rebuilds that failed does
// not open the breaker that an ack has closed.
func TestFailedDrillDoesNotReopenTheBreaker(t *testing.T) {
	w := newStateFixture(t)
	for i := range maxConsecutiveFailures {
		w.rebuild("db2", fmt.Sprint("r", i), false, model.Record{Outcome: model.Failed})
	}
	w.wantCode(codeOK, w.do(command{Op: opAck, Reason: "ann"}))
	a := w.drill("db2", "d", state.TriggerDrill)
	w.wantCode(codeOK, a)
	w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: model.Failed}))
	if w.state.Breaker.Open {
		t.Errorf("the breaker is open: %s", w.state.Breaker.Reason)
	}
}

// TestDrillNeverEntersCritical: the holder of a drill's lease cannot end a server
// under it.
func TestDrillNeverEntersCritical(t *testing.T) {
	w := newStateFixture(t)
	a := w.drill("db2", "d", state.TriggerDrill)
	w.wantCode(codeOK, a)
	w.wantCode(codeStale, w.do(command{Op: opEnterCritical, Node: "db2", Token: a.Lease.Token}))
	if w.state.Lease.Phase != model.PhaseCopying {
		t.Errorf("phase %s", w.state.Lease.Phase)
	}
	w.wantGuard("lease", w.acquire("db3", leaseRequest("r")))
	w.do(command{Op: opPause, Pause: &model.Pause{By: "ann", Reason: "x"}})
	w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: model.Passed}))
	if got := w.state.History[0]; got.Outcome != model.Passed || got.Trigger != state.TriggerDrill {
		t.Errorf("the record is %+v", got)
	}
	w.wantGuard("paused", w.drill("db2", "e", state.TriggerDrill))
}
