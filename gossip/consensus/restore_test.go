package consensus

import (
	"slices"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// restoreFixture is a cluster in which db1 is the primary, and a replica holds the lease for a restore.
type restoreFixture struct {
	*stateFixture
	node, id string
	token    uint64
}

func newRestoreFixture(t *testing.T) *restoreFixture {
	fx := &restoreFixture{stateFixture: newStateFixture(t)}
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	fx.state.Primary.Lease = &state.PrimaryLease{}
	fx.takeLease("db2", "restore")
	return fx
}

func (fx *restoreFixture) takeLease(node, id string) {
	granted := fx.acquire(node, &model.LeaseRequest{ID: id, Trigger: state.TriggerRestore})
	fx.wantCode(codeOK, granted)
	fx.node, fx.id, fx.token = node, id, granted.Lease.Token
}

func (fx *restoreFixture) send(operation op) commandResult {
	others := slices.DeleteFunc([]string{"db1", "db2", "db3"}, func(node string) bool { return node == fx.node })
	return fx.do(command{
		Op:       operation,
		Node:     fx.node,
		Token:    fx.token,
		Restore:  &state.Restore{ID: fx.id, Backup: "b1", Marker: "m:1", Pending: others, Keepers: []string{fx.state.Primary.Node}},
		Restored: &model.RestoredServer{ServerUUID: "restored-" + fx.id},
	})
}

// update has the recorded primary change the role change in its record.
func (fx *restoreFixture) update(change func(*state.RoleChange)) commandResult {
	next := fx.state.Primary.PrimaryRecord
	next.RoleChange = new(*next.RoleChange)
	next.RoleChange.Restore = new(*next.RoleChange.Restore)
	change(next.RoleChange)
	return fx.do(command{Op: opUpdatePrimary, Node: next.Node, Epoch: next.Epoch, Primary: &primaryRecord{PrimaryRecord: next}})
}

func (fx *restoreFixture) fence() {
	fx.wantCode(codeOK, fx.send(opBeginRestore))
	fx.wantCode(codeOK, fx.update(func(c *state.RoleChange) { c.Restore.Demoted, c.Restore.Fenced = true, true }))
}

func (fx *restoreFixture) finish() {
	fx.fence()
	fx.wantCode(codeOK, fx.send(opEnterCritical))
	fx.wantCode(codeOK, fx.send(opCompleteRestore))
	fx.wantCode(codeOK, fx.release(fx.node, fx.token, model.Record{Outcome: model.Healed}))
	fx.wantCode(codeOK, fx.update(func(c *state.RoleChange) { c.Stage = state.StageDone }))
}

func TestRestorePromotesOnlyAfterThePrimaryIsFenced(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.wantGuard("lease", fx.send(opCompleteRestore))
	fx.wantCode(codeOK, fx.send(opBeginRestore))
	fx.wantGuard("lease", fx.send(opCompleteRestore))

	fx.fence()
	for range 2 {
		fx.wantCode(codeOK, fx.send(opCompleteRestore))
		if p := fx.state.Primary; p.Node != "db2" || p.Stage() != state.StagePromoting {
			t.Fatalf("the record is %+v", p)
		}
	}
}

func TestNoRoleChangeInterruptsARestore(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.fence()
	epoch := fx.state.Primary.Epoch
	fx.wantGuard("lease", fx.do(stageCommand("db3", epoch, state.StageLeaseExpiring, "db1")))
	fx.wantGuard("lease", fx.do(stageCommand("db1", epoch, state.StageDemoting, "db1")))
	fx.wantGuard("lease", fx.do(stageCommand("db1", epoch, state.StagePromoting, "db1")))
}

func TestAbortedRestoreIsNeverCompleted(t *testing.T) {
	for name, end := range map[string]func(*restoreFixture){
		"released": func(fx *restoreFixture) { fx.release(fx.node, fx.token, model.Record{Outcome: model.RolledBack}) },
		"expired": func(fx *restoreFixture) {
			fx.do(command{Op: opExpire, Token: fx.token, Renewed: fx.state.Lease.Renewed})
		},
		"ended by an operator": func(fx *restoreFixture) {
			fx.send(opEnterCritical)
			fx.do(command{Op: opOverdue, Token: fx.token, Renewed: fx.state.Lease.Renewed})
			fx.do(command{Op: opAck})
		},
		"cancelled while its holder is down": func(fx *restoreFixture) {
			fx.send(opEnterCritical)
			fx.do(command{Op: opCancelRestore, Node: "db3", ID: fx.id, Operator: "root"})
		},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newRestoreFixture(t)
			fx.fence()
			end(fx)
			fx.wantGuard("lease", fx.send(opBeginRestore))
			fx.wantGuard("lease", fx.send(opCompleteRestore))
			if p := fx.state.Primary; p.Node != "db1" || p.Stage() != state.StagePromoting || p.RoleChange.AbortReason == "" || fx.state.Breaker.Open {
				t.Errorf("the record is %+v, the breaker %+v", p.RoleChange, fx.state.Breaker)
			}
		})
	}
}

func TestAbortedRestoreLeavesAReadOnlyPrimaryReadOnly(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.wantCode(codeOK, fx.send(opBeginRestore))
	fx.wantCode(codeOK, fx.update(func(c *state.RoleChange) { c.Restore.Fenced = true }))
	fx.release(fx.node, fx.token, model.Record{Outcome: model.Cancelled})
	if stage := fx.state.Primary.Stage(); stage != state.StageDone {
		t.Errorf("the stage is %s", stage)
	}
}

func TestOnlyAnOperatorPromotesDataFromBeforeARestore(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.finish()
	fx.wantGuard("candidate", fx.do(stageCommand("db2", fx.state.Primary.Epoch, state.StagePromoting, "db3")))
	chosen := setPrimaryCommand("db3", fx.state.Primary.Epoch)
	chosen.Primary.By = ""
	fx.wantGuard("candidate", fx.do(chosen))

	chosen.Primary.By = "root"
	fx.wantCode(codeOK, fx.do(chosen))
	if fx.state.Restore.Replaces("db1") {
		t.Error("db1 would still be rebuilt without its data being compared")
	}
}

func TestRebuildsAfterARestoreAreNotCharged(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.state.openBreaker("an old fault")
	fx.finish()
	rebuild := func(node, id string, rec model.Record) {
		req := leaseRequest(id)
		req.Donor, req.Cause.Reason = "db2", state.PredatesRestore
		req.Budget = model.Budget{NodePerDay: 2, ClusterPerHour: 2}
		granted := fx.acquire(node, req)
		fx.wantCode(codeOK, granted)
		fx.release(node, granted.Lease.Token, rec)
	}

	rebuild("db1", "failed", model.Record{Outcome: model.Failed})
	if !fx.state.Restore.Replaces("db1") {
		t.Fatal("a failed rebuild counts as a replacement of the data")
	}
	rebuild("db1", "first", model.Record{Outcome: model.Healed})
	rebuild("db3", "second", model.Record{Outcome: model.Healed})
	if pending := fx.state.Restore.Pending; len(pending) > 0 {
		t.Errorf("pending: %v", pending)
	}

	again := leaseRequest("again")
	again.Donor, again.Cause.Reason = "db2", state.PredatesRestore
	fx.wantGuard("lease", fx.acquire("db3", again))
}

func TestSecondRestoreStillKeepsTheFirstPrimarysData(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.finish()
	fx.takeLease("db3", "second")
	fx.finish()
	if !fx.state.Restore.Keeps("db1") || !fx.state.Restore.Keeps("db2") {
		t.Errorf("keepers: %v", fx.state.Restore.Keepers)
	}
}

func TestLateReportOfAnEarlierRebuildDoesNotCountForARestore(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.release(fx.node, fx.token, model.Record{Outcome: model.Cancelled})
	earlier := fx.grantAndExpire("db3", "earlier")
	fx.takeLease("db2", "second")
	fx.finish()

	fx.release("db3", earlier, model.Record{Outcome: model.Healed})
	if !fx.state.Restore.Replaces("db3") {
		t.Error("db3 counts as having the restored data")
	}
}

func TestRestoresKeepTheLastBackupBeforeEach(t *testing.T) {
	fx := newRestoreFixture(t)
	fx.state.Backups.Newest = &model.StoredBackup{ID: "monday"}
	fx.finish()
	fx.state.Backups.Newest = &model.StoredBackup{ID: "tuesday"}
	fx.takeLease("db3", "second")
	fx.finish()
	if kept := fx.state.Restore.KeptBackups; !slices.Equal(kept, []string{"monday", "tuesday"}) {
		t.Errorf("kept: %v", kept)
	}
}
