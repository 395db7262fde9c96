package events

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestBackupEvents checks that an unusable store, an overdue backup and the recovery are each reported once.
func TestBackupEvents(t *testing.T) {
	now := time.Now()
	var reported ReportedState
	s := Snapshot{Lease: model.ConsensusState{Quorum: true, Members: []string{"db2"}}}
	backups := &s.Lease.Backups
	require := func(want string) {
		t.Helper()
		got := append(reported.backupEvents(s, now), reported.backupEvents(s, now)...)
		if want == "" && len(got) > 0 || want != "" && (len(got) != 1 || !strings.Contains(got[0].Text, want)) {
			t.Fatalf("got %+v, want %q", got, want)
		}
	}

	*backups = backups.WithUpdate("db2", model.BackupUpdate{Schedule: &model.BackupSchedule{Cron: "@daily", Due: state.StampOf(now)}}, now)
	require("")
	*backups = backups.WithUpdate("db2", model.BackupUpdate{Failure: "read-only"}, now)
	require("could not start: read-only")
	now = now.Add(2 * time.Hour)
	require("is overdue")
	*backups = backups.WithOutcome(model.Record{ID: "b1", Outcome: model.Passed, Started: state.StampOf(now), Store: &model.StoreBackup{}}, now)
	require("backups work again: the newest is b1")
}
