package consensus

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withLease has db1 as the primary, and a lease for a clone that change has modified.
func withLease(t *testing.T, holder string, change func(*model.LeaseRequest)) (w *stateFixture, token uint64) {
	w = newStateFixture(t)
	w.state.OldestEdition = protocolRepairLease
	w.wantCode(codeOK, w.do(setPrimaryCommand("db1", 0)))

	req := leaseRequest("r1")
	req.CopyOnly = true
	change(req)
	granted := w.acquire(holder, req)
	w.wantCode(codeOK, granted)
	return w, granted.Lease.Token
}

func (w *stateFixture) beginSwitchover() commandResult {
	return w.do(stageCommand("db1", w.state.Primary.Epoch, state.StageDemoting, "db1"))
}

func plainClone(*model.LeaseRequest) {}

func TestSwitchoverExcludesTheCriticalPhase(t *testing.T) {
	w, token := withLease(t, "db3", plainClone)
	enter := command{Op: opEnterCritical, Node: "db3", Token: token}

	w.wantCode(codeOK, w.beginSwitchover())
	w.wantGuard("lease", w.do(enter))
	w.wantCode(codeOK, w.do(command{Op: opRenew, Node: "db3", Token: token}))
	w.wantCode(codeOK, w.do(stageCommand("db1", w.state.Primary.Epoch, state.StagePromoting, "db2")))
	w.wantGuard("lease", w.do(enter))
	w.wantCode(codeOK, w.do(stageCommand("db2", w.state.Primary.Epoch, state.StageDone, "db2")))

	w.wantCode(codeOK, w.do(enter))
	w.wantGuard("lease", w.do(stageCommand("db2", w.state.Primary.Epoch, state.StageDemoting, "db2")))
}

func TestLeasesThatBlockASwitchover(t *testing.T) {
	for name, change := range map[string]func(*model.LeaseRequest){
		"wipe-first or an older holder": func(req *model.LeaseRequest) { req.CopyOnly = false },
		"row repair":                    func(req *model.LeaseRequest) { req.Repair = true },
		"flashback":                     func(req *model.LeaseRequest) { req.Flashback = true },
		"rollback":                      func(req *model.LeaseRequest) { req.Trigger = state.TriggerRollback },
		"restart":                       func(req *model.LeaseRequest) { req.Trigger = state.TriggerRestart },
	} {
		t.Run(name, func(t *testing.T) {
			w, _ := withLease(t, "db3", change)
			w.wantGuard("lease", w.beginSwitchover())
		})
	}

	t.Run("the candidate's clone", func(t *testing.T) {
		w, _ := withLease(t, "db2", plainClone)
		w.wantGuard("lease", w.beginSwitchover())
	})
	t.Run("a repair beside the clone", func(t *testing.T) {
		w, _ := withLease(t, "db3", plainClone)
		w.wantCode(codeOK, w.acquire("db4", repairRequest("repair")))
		w.wantGuard("lease", w.beginSwitchover())
	})
}

func TestFallbackToACloneAllowsASwitchover(t *testing.T) {
	for _, change := range []func(*model.LeaseRequest){
		func(req *model.LeaseRequest) { req.Repair = true },
		func(req *model.LeaseRequest) { req.Flashback = true },
	} {
		w, token := withLease(t, "db3", change)
		w.wantCode(codeOK, w.do(command{Op: opRenew, Node: "db3", Token: token, EndRepair: true}))
		w.wantCode(codeOK, w.beginSwitchover())
	}
}
