package notify

import (
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// TestBackupProblems checks that the messages can be resolved, and omit the error, which may quote rows.
func TestBackupProblems(t *testing.T) {
	if got := backupProblems(&admin.BackupStatus{Newest: &model.StoredBackup{ID: "b1"}}); len(got) > 0 {
		t.Errorf("backups work, but got %+v", got)
	}

	got := backupProblems(&admin.BackupStatus{Overdue: true, Failure: &model.BackupFailure{Node: "db2", Reason: "a secret row"}})
	if len(got) != 2 {
		t.Fatalf("got %+v", got)
	}
	for _, p := range got {
		if strings.Contains(p.Text, "secret") || !strings.Contains(p.Text, "has no backup") || problemKinds[p.Kind].resolved == "" {
			t.Errorf("got %+v", p)
		}
	}
}
