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
	w := newWorld(t)
	w.do(command{Op: opPause, Pause: &model.Pause{By: "ann", Reason: "maintenance"}})

	for _, id := range []string{"r1", "r2", "r3", "r4"} {
		granted := w.acquire("db2", restartRequest(id))
		w.want(codeOK, granted)
		w.wantGuard("lease", w.acquire("db3", restartRequest("other")))
		w.wantGuard("lease", w.acquire("db3", request("rebuild")))
		w.want(codeOK, w.release("db2", granted.Lease.Token, model.Record{Outcome: model.Failed}))
	}

	if len(w.s.History) > 0 || len(w.s.Charges) > 0 || len(w.s.Nodes) > 0 || w.s.Breaker.Open {
		t.Errorf("restarts have left traces: %+v", w.s)
	}
}

func TestRestartLeaseAlwaysExpires(t *testing.T) {
	w := newWorld(t)
	granted := w.acquire("db2", restartRequest("r"))
	w.want(codeOK, granted)

	w.want(codeStale, w.do(command{Op: opEnter, Node: "db2", Token: granted.Lease.Token}))
	w.want(codeOK, w.do(command{Op: opExpire, Token: granted.Lease.Token, Renewed: granted.Lease.Renewed}))
	if w.s.Lease != nil {
		t.Errorf("the lease is still held: %+v", w.s.Lease)
	}
}
