package method_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// The tool's own option for this would take t.old for a table, and skip the schema t.
func TestMariabackupSkipsIgnoredDirsWhateverTheirNames(t *testing.T) {
	source := withTestTables(newMaria(t, "log_bin=binlog").start().withBackupAccount())
	server := source.serverInfo("mariadb", source.version())
	server.IgnoredDirs = []string{"lost+found", ".ssh", "t.old", "backups", "my dumps~"}
	for _, name := range server.IgnoredDirs {
		if err := os.Mkdir(filepath.Join(source.data, name), 0); err != nil {
			t.Fatal(err)
		}
	}

	d := newTestDonor(t, server, nil)
	m, job := mariabackup(t), newJob(t, d.open)
	if _, err := m.Stage(t.Context(), job, func(int64, int64) {}); err != nil {
		t.Fatal(errors.Join(err, d.served()))
	}
	if err := errors.Join(d.served(), m.Prepare(t.Context(), job)); err != nil {
		t.Fatal(err)
	}
	if !exists(job.CloneDir+"/t/aria.MAD") || exists(job.CloneDir+"/backups") {
		t.Error("the clone lacks the schema t, or has backups")
	}
}
