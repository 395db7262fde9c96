package consensus

import (
	"fmt"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// acquireBackup requests the lease for an attempt at the scheduled backup of slot.
func (fx *stateFixture) acquireBackup(node string, slot time.Time, attempt int) commandResult {
	return fx.do(command{Op: opAcquire, Node: node, TTL: time.Minute, Request: &model.LeaseRequest{
		ID: fmt.Sprint("b", fx.index), Donor: "db1", Trigger: state.TriggerBackup, By: model.ByBackupSchedule,
		Store: &model.StoreBackup{Slot: state.StampOf(slot), Attempt: attempt},
	}})
}

// TestOneBackupPerSlot follows a slot through a failed upload and another node's success.
func TestOneBackupPerSlot(t *testing.T) {
	fx := newStateFixture(t)
	slot := fx.now.Add(time.Second) // the nodes' clocks are ahead of the leader's
	upload := func(node string, attempt int, outcome model.Result) {
		t.Helper()
		granted := fx.acquireBackup(node, slot, attempt)
		fx.wantCode(codeOK, granted)
		backup := model.StoreBackup{Slot: state.StampOf(slot), Attempt: attempt}
		uploading := backup
		uploading.Uploading = true
		release := command{Op: opRelease, Node: node, Token: granted.Lease.Token}

		release.Record = &model.Record{Outcome: model.Cancelled, Expired: true, Store: &uploading}
		fx.wantCode(codeOK, fx.do(release))
		if fx.state.Lease != nil || fx.state.Backups.Newest != nil || !fx.state.History[0].AwaitsUpload() {
			t.Fatalf("during the upload: %+v", fx.state)
		}
		fx.wantCode(codeRefused, fx.acquireBackup("db4", slot, attempt))

		fx.now = fx.now.Add(time.Minute)
		release.Record = &model.Record{Outcome: outcome, Store: &backup, Steps: []model.StepTime{{Name: state.StepKeep}}}
		fx.do(release)
		if r := fx.state.History[0]; r.Outcome != outcome || !r.Ended.Equal(fx.now) {
			t.Fatalf("after the upload: %+v", r)
		}
	}

	upload("db2", 1, model.Failed)
	if failure := fx.state.Backups.Failure; failure == nil || failure.Node != "db2" || fx.state.Breaker.Open {
		t.Errorf("after the failure: %+v", fx.state)
	}
	upload("db3", 2, model.Passed)
	if b := fx.state.Backups; b.Failure != nil || b.NewestID() != fx.state.History[0].ID {
		t.Errorf("after the success: %+v", b)
	}
	fx.wantCode(codeRefused, fx.acquireBackup("db2", slot, 3))

	// A listing from before the success must not take it back.
	fx.wantCode(codeOK, fx.do(command{Op: opBackups, Node: "db2", Backups: &model.BackupUpdate{Found: &model.FoundBackup{}}}))
	if fx.state.Backups.Newest == nil {
		t.Error("an outdated listing removed the newest backup")
	}
	fx.wantCode(codeOK, fx.acquireBackup("db2", slot.Add(time.Hour), 1))
}

// TestScheduledBackupsHaveTheirOwnHistoryLimit checks that backups and rebuilds do not evict each other.
func TestScheduledBackupsHaveTheirOwnHistoryLimit(t *testing.T) {
	backup := model.Record{Trigger: state.TriggerBackup, By: model.ByBackupSchedule}
	rebuild := model.Record{Trigger: state.TriggerAuto}
	for _, order := range [][]model.Record{{backup, rebuild}, {rebuild, backup}} {
		s := newClusterState()
		for i := range 200 {
			s.History = append(s.History, order[i/100])
		}
		s.trimHistory()

		count := map[string]int{}
		for _, r := range s.History {
			count[r.Trigger]++
		}
		if count[state.TriggerBackup] != maxBackupRecords || count[state.TriggerAuto] != maxHistory {
			t.Errorf("kept %v", count)
		}
	}
}
