package consensus

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (w *stateFixture) rollback(node, id string) commandResult {
	return w.acquire(node, &model.LeaseRequest{ID: id, Trigger: state.TriggerRollback, By: "ann",
		Budget: model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: time.Hour}})
}

// TestRollbackIsExclusiveUnchargedAndOpensTheBreaker: a rollback takes no donor, is not charged, and
// an open breaker does not hold it back; but it is one at a time with all
// others, and a pause refuses it. Once it is done the breaker is open until an
// ack, and then the fault that is back may be healed again.
func TestRollbackIsExclusiveUnchargedAndOpensTheBreaker(t *testing.T) {
	w := newStateFixture(t)
	w.wantGuard("donor", w.acquire("db2", &model.LeaseRequest{ID: "none", Trigger: state.TriggerManual}))
	cause := state.Cause{Class: state.ClassDivergent, Reason: "row-missing", GTID: "u:7"}
	req := leaseRequest("r")
	req.Cause = cause
	a := w.acquire("db2", req)
	w.wantCode(codeOK, a)
	w.wantGuard("lease", w.rollback("db3", "b0"))
	w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: model.Healed}))

	w.do(command{Op: opPause, Pause: &model.Pause{By: "ann", Reason: "x"}})
	w.wantGuard("paused", w.rollback("db2", "b1"))
	w.do(command{Op: opResume})
	charges, log := len(w.state.Charges), w.state.Nodes["db2"]
	for i, id := range []string{"b2", "b3"} { // the second past an open breaker
		a := w.rollback("db2", id)
		w.wantCode(codeOK, a)
		w.wantGuard("lease", w.acquire("db3", leaseRequest("other")))
		w.wantCode(codeOK, w.do(command{Op: opEnterCritical, Node: "db2", Token: a.Lease.Token}))
		w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: model.RolledBack}))
		if !w.state.Breaker.Open || w.state.History[0].Trigger != state.TriggerRollback {
			t.Fatalf("%d: breaker %+v after %+v", i, w.state.Breaker, w.state.History[0])
		}
	}
	if now := w.state.Nodes["db2"]; len(w.state.Charges) != charges || now.ConsecutiveFailures != log.ConsecutiveFailures || now.LastEnded != log.LastEnded {
		t.Errorf("charges %d, %d before; node %+v, it was %+v", len(w.state.Charges), charges, now, log)
	}
	w.wantGuard("breaker", w.acquire("db2", leaseRequest("again")))
	w.wantCode(codeOK, w.do(command{Op: opAck, Reason: "ann"}))
	req.ID = "again"
	w.wantCode(codeOK, w.acquire("db2", req))
}
