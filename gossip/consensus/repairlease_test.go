package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func repairRequest(id string) *model.LeaseRequest {
	req := leaseRequest(id)
	req.Repair = true
	return req
}

// withBothLeases returns a fixture in which db3 clones from db1 and db2 repairs rows, and the tokens of those leases.
func withBothLeases(t *testing.T) (fx *stateFixture, clone, repair uint64) {
	fx = newStateFixture(t)
	fx.state.OldestProtocol = state.PreviousProtocol
	clone = fx.grant("db3", "clone")
	granted := fx.acquire("db2", repairRequest("repair"))
	fx.wantCode(codeOK, granted)
	return fx, clone, granted.Lease.Token
}

func TestInvariant2RepairLeaseAllowsNoCloneOrSwap(t *testing.T) {
	fx, clone, repair := withBothLeases(t)
	fx.wantCode(codeStale, fx.do(command{Op: opEnterCritical, Node: "db2", Token: repair}))
	fx.wantGuard("lease", fx.do(command{Op: opRenew, Node: "db2", Token: repair, EndRepair: true}))
	fx.wantGuard("lease", fx.acquire("db4", repairRequest("second")))
	fx.wantGuard("lease", fx.acquire("db4", leaseRequest("second")))

	m := restoreFromSnapshot(t, fx.machine())
	if err := m.checkToken("db1", "c1", repair, "db2"); !errors.Is(err, model.ErrTokenStale) {
		t.Errorf("a clone under the repair lease: %v", err)
	}
	if err := errors.Join(m.checkToken("db1", "c1", clone, "db3"), m.checkToken("", "c1", repair, "db2")); err != nil {
		t.Errorf("the clone and the repair's checksums: %v", err)
	}
	fx.wantCode(codeOK, fx.do(command{Op: opEnterCritical, Node: "db3", Token: clone}))
}

func TestRepairingNodeIsNeitherPromotedNorRemoved(t *testing.T) {
	fx, _, _ := withBothLeases(t)
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	fx.wantGuard("lease", fx.do(stageCommand("db1", fx.state.Primary.epochOrZero(), state.StagePromoting, "db2")))
	fx.wantGuard("lease", fx.do(command{Op: opRemove, Removed: []removal{{Removal: model.Removal{Node: "db2"}}}}))
}

func TestRepairInheritsTheRebuildLease(t *testing.T) {
	fx, clone, repair := withBothLeases(t)
	fx.wantCode(codeOK, fx.release("db3", clone, model.Record{Outcome: model.Healed}))
	fx.wantGuard("lease", fx.acquire("db4", leaseRequest("next")))
	fx.wantGuard("lease", fx.acquire("db4", repairRequest("next")))

	fx.wantCode(codeOK, fx.do(command{Op: opRenew, Node: "db2", Token: repair, EndRepair: true}))
	fx.wantCode(codeOK, fx.acquire("db4", repairRequest("next")))
}

func TestFailedRepairWaitsForTheRebuildLease(t *testing.T) {
	fx, clone, repair := withBothLeases(t)
	failed := model.Record{Outcome: model.Cancelled, NotAttempted: true, Repaired: &model.RepairSummary{FallbackReason: "too many rows"}}
	fx.wantCode(codeOK, fx.release("db2", repair, failed))
	fx.wantGuard("lease", fx.acquire("db2", repairRequest("again")))

	fx.wantCode(codeOK, fx.release("db3", clone, model.Record{Outcome: model.Healed}))
	fx.wantCode(codeOK, fx.acquire("db2", repairRequest("again")))
}

func TestRepairLeaseExpiresAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tc := newTestCluster(t, 1, threeNodes()...)
		defer tc.stopAll()
		tc.setProtocol(state.PreviousProtocol, "db1")
		tc.startAll()
		tc.leader()
		time.Sleep(2 * recordSyncInterval)
		clone := tc.mustAcquire("db3", "clone", "db1")
		if _, err := tc.node("db2").Acquire(t.Context(), *repairRequest("repair")); err != nil {
			t.Fatal(err)
		}

		tc.stop("db2")
		time.Sleep(5 * time.Minute)
		s := tc.node("db3").State()
		if s.RepairLease != nil || !s.History[0].Expired || !s.RepairLeaseSupported || clone.Context().Err() != nil {
			t.Errorf("after the repairing node died: %+v", s)
		}
	})
}
