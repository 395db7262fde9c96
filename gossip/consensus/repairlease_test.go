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

// withBothLeases has db3 clone from db1, and db2 repair rows.
func withBothLeases(t *testing.T) (w *stateFixture, clone, repair uint64) {
	w = newStateFixture(t)
	w.state.OldestEdition = protocolRepairLease
	clone = w.grant("db3", "clone")
	granted := w.acquire("db2", repairRequest("repair"))
	w.wantCode(codeOK, granted)
	return w, clone, granted.Lease.Token
}

func TestInvariant2RepairLeaseAllowsNoCloneOrSwap(t *testing.T) {
	w, clone, repair := withBothLeases(t)
	w.wantCode(codeStale, w.do(command{Op: opEnterCritical, Node: "db2", Token: repair}))
	w.wantGuard("lease", w.do(command{Op: opRenew, Node: "db2", Token: repair, EndRepair: true}))
	w.wantGuard("lease", w.acquire("db4", repairRequest("second")))
	w.wantGuard("lease", w.acquire("db4", leaseRequest("second")))

	m := restoreFromSnapshot(t, w.machine())
	if err := m.checkToken("db1", "c1", repair, "db2"); !errors.Is(err, model.ErrTokenStale) {
		t.Errorf("a clone under the repair lease: %v", err)
	}
	if err := errors.Join(m.checkToken("db1", "c1", clone, "db3"), m.checkToken("", "c1", repair, "db2")); err != nil {
		t.Errorf("the clone and the repair's checksums: %v", err)
	}
	w.wantCode(codeOK, w.do(command{Op: opEnterCritical, Node: "db3", Token: clone}))
}

func TestRepairingNodeIsNeitherPromotedNorRemoved(t *testing.T) {
	w, _, _ := withBothLeases(t)
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))
	w.wantGuard("lease", w.do(stageCommand("db1", w.state.Primary.epochOrZero(), state.StagePromoting, "db2")))
	w.wantGuard("lease", w.do(command{Op: opRemove, Removed: []removal{{Removal: model.Removal{Node: "db2"}}}}))
}

func TestRepairInheritsTheRebuildLease(t *testing.T) {
	w, clone, repair := withBothLeases(t)
	w.wantCode(codeOK, w.release("db3", clone, model.Record{Outcome: model.Healed}))
	w.wantGuard("lease", w.acquire("db4", leaseRequest("next")))
	w.wantGuard("lease", w.acquire("db4", repairRequest("next")))

	w.wantCode(codeOK, w.do(command{Op: opRenew, Node: "db2", Token: repair, EndRepair: true}))
	w.wantCode(codeOK, w.acquire("db4", repairRequest("next")))
}

func TestFailedRepairWaitsForTheRebuildLease(t *testing.T) {
	w, clone, repair := withBothLeases(t)
	failed := model.Record{Outcome: model.Cancelled, NotAttempted: true, Repaired: &model.RepairSummary{FallbackReason: "too many rows"}}
	w.wantCode(codeOK, w.release("db2", repair, failed))
	w.wantGuard("lease", w.acquire("db2", repairRequest("again")))

	w.wantCode(codeOK, w.release("db3", clone, model.Record{Outcome: model.Healed}))
	w.wantCode(codeOK, w.acquire("db2", repairRequest("again")))
}

func TestRepairLeaseNeedsAllSidecarsAndExpiresAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newTestCluster(t, 1, threeNodes()...)
		defer g.stopAll()
		g.setProtocol(protocolDocument, "db1")
		g.startAll()
		g.leader()
		time.Sleep(2 * recordSyncInterval)
		clone := g.mustAcquire("db3", "clone", "db1")
		if _, err := g.node("db2").Acquire(t.Context(), *repairRequest("repair")); err == nil {
			t.Fatal("granted with an older sidecar in the cluster")
		}

		g.restartWithProtocol("db1", protocolRepairLease)
		time.Sleep(2 * recordSyncInterval)
		if _, err := g.node("db2").Acquire(t.Context(), *repairRequest("repair")); err != nil {
			t.Fatal(err)
		}

		g.stop("db2")
		time.Sleep(5 * time.Minute)
		s := g.node("db3").State()
		if s.RepairLease != nil || !s.History[0].Expired || !s.RepairLeaseSupported || clone.Context().Err() != nil {
			t.Errorf("after the repairing node died: %+v", s)
		}
	})
}
