package consensus

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withLease returns a fixture in which db1 is the primary and holder has a lease for a clone. change can modify the
// lease request.
func withLease(t *testing.T, holder string, change func(*model.LeaseRequest)) (fx *stateFixture, token uint64) {
	fx = newStateFixture(t)
	fx.state.OldestProtocol = state.PreviousProtocol
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))

	req := leaseRequest("r1")
	req.CopyOnly = true
	change(req)
	granted := fx.acquire(holder, req)
	fx.wantCode(codeOK, granted)
	return fx, granted.Lease.Token
}

func (fx *stateFixture) beginSwitchover() commandResult {
	return fx.do(stageCommand("db1", fx.state.Primary.Epoch, state.StageDemoting, "db1"))
}

func plainClone(*model.LeaseRequest) {}

func TestSwitchoverExcludesTheCriticalPhase(t *testing.T) {
	fx, token := withLease(t, "db3", plainClone)
	enter := command{Op: opEnterCritical, Node: "db3", Token: token}

	fx.wantCode(codeOK, fx.beginSwitchover())
	fx.wantGuard("lease", fx.do(enter))
	fx.wantCode(codeOK, fx.do(command{Op: opRenew, Node: "db3", Token: token}))
	fx.wantCode(codeOK, fx.do(stageCommand("db1", fx.state.Primary.Epoch, state.StagePromoting, "db2")))
	fx.wantGuard("lease", fx.do(enter))
	fx.wantCode(codeOK, fx.do(stageCommand("db2", fx.state.Primary.Epoch, state.StageDone, "db2")))

	fx.wantCode(codeOK, fx.do(enter))
	fx.wantGuard("lease", fx.do(stageCommand("db2", fx.state.Primary.Epoch, state.StageDemoting, "db2")))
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
			fx, _ := withLease(t, "db3", change)
			fx.wantGuard("lease", fx.beginSwitchover())
		})
	}

	t.Run("the candidate's clone", func(t *testing.T) {
		fx, _ := withLease(t, "db2", plainClone)
		fx.wantGuard("lease", fx.beginSwitchover())
	})
	t.Run("a repair beside the clone", func(t *testing.T) {
		fx, _ := withLease(t, "db3", plainClone)
		fx.wantCode(codeOK, fx.acquire("db4", repairRequest("repair")))
		fx.wantGuard("lease", fx.beginSwitchover())
	})
}

func TestFallbackToACloneAllowsASwitchover(t *testing.T) {
	for _, change := range []func(*model.LeaseRequest){
		func(req *model.LeaseRequest) { req.Repair = true },
		func(req *model.LeaseRequest) { req.Flashback = true },
	} {
		fx, token := withLease(t, "db3", change)
		fx.wantCode(codeOK, fx.do(command{Op: opRenew, Node: "db3", Token: token, EndRepair: true}))
		fx.wantCode(codeOK, fx.beginSwitchover())
	}
}
