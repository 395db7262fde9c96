package consensus

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func restartRequest(id string) *model.LeaseRequest {
	return &model.LeaseRequest{ID: id, Trigger: state.TriggerRestart}
}

func TestRestartLeaseExcludesOthersAndLeavesNoTrace(t *testing.T) {
	fx := newStateFixture(t)
	fx.do(command{Op: opPause, Pause: &model.Pause{By: "ann", Reason: "maintenance"}})

	for _, id := range []string{"r1", "r2", "r3", "r4"} {
		granted := fx.acquire("db2", restartRequest(id))
		fx.wantCode(codeOK, granted)
		fx.wantGuard("lease", fx.acquire("db3", restartRequest("other")))
		fx.wantGuard("lease", fx.acquire("db3", leaseRequest("rebuild")))
		fx.wantCode(codeOK, fx.release("db2", granted.Lease.Token, model.Record{Outcome: model.Failed}))
	}

	if len(fx.state.History) > 0 || len(fx.state.Charges) > 0 || len(fx.state.Nodes) > 0 || fx.state.Breaker.Open {
		t.Errorf("restarts have left traces: %+v", fx.state)
	}
}

func TestRestartLeaseAlwaysExpires(t *testing.T) {
	fx := newStateFixture(t)
	granted := fx.acquire("db2", restartRequest("r"))
	fx.wantCode(codeOK, granted)

	fx.wantCode(codeStale, fx.do(command{Op: opEnterCritical, Node: "db2", Token: granted.Lease.Token}))
	fx.wantCode(codeOK, fx.do(command{Op: opExpire, Token: granted.Lease.Token, Renewed: granted.Lease.Renewed}))
	if fx.state.Lease != nil {
		t.Errorf("the lease is still held: %+v", fx.state.Lease)
	}
}
