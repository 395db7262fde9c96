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
	w := newStateFixture(t)
	w.do(command{Op: opPause, Pause: &model.Pause{By: "ann", Reason: "maintenance"}})

	for _, id := range []string{"r1", "r2", "r3", "r4"} {
		granted := w.acquire("db2", restartRequest(id))
		w.wantCode(codeOK, granted)
		w.wantGuard("lease", w.acquire("db3", restartRequest("other")))
		w.wantGuard("lease", w.acquire("db3", leaseRequest("rebuild")))
		w.wantCode(codeOK, w.release("db2", granted.Lease.Token, model.Record{Outcome: model.Failed}))
	}

	if len(w.state.History) > 0 || len(w.state.Charges) > 0 || len(w.state.Nodes) > 0 || w.state.Breaker.Open {
		t.Errorf("restarts have left traces: %+v", w.state)
	}
}

func TestRestartLeaseAlwaysExpires(t *testing.T) {
	w := newStateFixture(t)
	granted := w.acquire("db2", restartRequest("r"))
	w.wantCode(codeOK, granted)

	w.wantCode(codeStale, w.do(command{Op: opEnterCritical, Node: "db2", Token: granted.Lease.Token}))
	w.wantCode(codeOK, w.do(command{Op: opExpire, Token: granted.Lease.Token, Renewed: granted.Lease.Renewed}))
	if w.state.Lease != nil {
		t.Errorf("the lease is still held: %+v", w.state.Lease)
	}
}
