package consensus

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func (fx *stateFixture) rollback(node, id string) commandResult {
	return fx.acquire(node, &model.LeaseRequest{ID: id, Trigger: state.TriggerRollback, By: "ann",
		Budget: model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: time.Hour}})
}

// A rollback needs no donor, is not charged, and ignores an open breaker. It still excludes other leases, and a pause
// refuses it. Afterwards the breaker is open until an ack, and then the restored fault may be healed again.
func TestRollbackIsExclusiveUnchargedAndOpensTheBreaker(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantGuard("donor", fx.acquire("db2", &model.LeaseRequest{ID: "none", Trigger: state.TriggerManual}))
	cause := state.Cause{Class: state.ClassDivergent, Reason: "row-missing", GTID: "u:7"}
	req := leaseRequest("r")
	req.Cause = cause
	a := fx.acquire("db2", req)
	fx.wantCode(codeOK, a)
	fx.wantGuard("lease", fx.rollback("db3", "b0"))
	fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: model.Healed}))

	fx.do(command{Op: opPause, Pause: &model.Pause{By: "ann", Reason: "x"}})
	fx.wantGuard("paused", fx.rollback("db2", "b1"))
	fx.do(command{Op: opResume})
	charges, log := len(fx.state.Charges), fx.state.Nodes["db2"]
	for i, id := range []string{"b2", "b3"} { // the second rollback ignores the open breaker
		a := fx.rollback("db2", id)
		fx.wantCode(codeOK, a)
		fx.wantGuard("lease", fx.acquire("db3", leaseRequest("other")))
		fx.wantCode(codeOK, fx.do(command{Op: opEnterCritical, Node: "db2", Token: a.Lease.Token}))
		fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: model.RolledBack}))
		if !fx.state.Breaker.Open || fx.state.History[0].Trigger != state.TriggerRollback {
			t.Fatalf("%d: breaker %+v after %+v", i, fx.state.Breaker, fx.state.History[0])
		}
	}
	if now := fx.state.Nodes["db2"]; len(fx.state.Charges) != charges || now.ConsecutiveFailures != log.ConsecutiveFailures || now.LastEnded != log.LastEnded {
		t.Errorf("charges %d, %d before; node %+v, it was %+v", len(fx.state.Charges), charges, now, log)
	}
	fx.wantGuard("breaker", fx.acquire("db2", leaseRequest("again")))
	fx.wantCode(codeOK, fx.do(command{Op: opAck, Operator: "ann"}))
	req.ID = "again"
	fx.wantCode(codeOK, fx.acquire("db2", req))
}
