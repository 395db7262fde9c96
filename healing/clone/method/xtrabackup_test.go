package method_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/clone/method/xtrabackuptest"
	"resilver/healing/clone/tool"
)

// xtrabackupDir returns a directory with the stand-ins for Percona's tools.
func xtrabackupDir(t *testing.T, release string) string {
	t.Helper()
	dir := ownedTempDir(t)
	bin, _ := mariaBin(t)
	xtrabackuptest.Install(t, dir, release, bin)
	return dir
}

// TestXtrabackupByItsStandIn clones a server under load with the manual's account, and starts the clone. It does not
// run Percona's own tool.
func TestXtrabackupByItsStandIn(t *testing.T) {
	donor := newTestServer(t).start()
	release, _, _ := strings.Cut(donor.read("SELECT VERSION()"), "-")
	dir := xtrabackupDir(t, release)
	donor.exec(xtrabackuptest.AccountStatements(t, ownerName(t))...)
	donor.exec("CREATE DATABASE t", "CREATE TABLE t.w (i INT PRIMARY KEY AUTO_INCREMENT, b VARCHAR(2000))")
	before := donor.read("SELECT @@gtid_executed")
	over := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-over:
				return
			case <-time.After(time.Millisecond):
			}
			if _, err := donor.db.Exec("INSERT INTO t.w (b) VALUES (REPEAT('x', 1000))"); err != nil {
				t.Error(err)
				return
			}
		}
	})
	live := donor.serverInfo("mysql", donor.version())
	d := newTestDonor(t, live, func(o *options) {
		o.Tools.Dirs = []string{dir}
		o.Backups = map[tool.Name]settings{tool.Xtrabackup: {Parallel: 2, Args: []string{"--throttle=1000"}}}
	})
	m, err := method.NewXtrabackup(method.PhysicalOptions{Dirs: []string{dir}, Parallel: 2, UseMemory: 64 << 20, StallTimeout: time.Minute, Logger: logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	if fits, why := m.Eligible(t.Context(), method.Facts{Flavor: "mysql", VersionNumber: donor.version()}); !fits {
		t.Fatal(why)
	}
	job := newJob(t, d.open)
	got, err := m.Stage(t.Context(), job, func(int64, int64) {})
	close(over)
	wg.Wait()
	if err != nil {
		t.Fatal(err)
	}
	if err := d.served(); err != nil {
		t.Error(err)
	}
	if err := m.Prepare(t.Context(), job); err != nil {
		t.Fatal(err)
	}
	_, binlog := filepath.Split(donor.read("SELECT @@log_bin_basename"))
	if logs, err := filepath.Glob(filepath.Join(job.CloneDir, binlog+".*")); err != nil || len(logs) != 0 {
		t.Errorf("the clone has the donor's binary logs: %v, %v", logs, err)
	}
	if temp, err := filepath.Glob(filepath.Join(os.TempDir(), "resilver-backup-*")); err != nil || len(temp) != 0 {
		t.Errorf("temporary files are left: %v, %v", temp, err)
	}
	copied := newTestServer(t)
	if err := errors.Join(os.RemoveAll(copied.data), os.Rename(job.CloneDir, copied.data)); err != nil {
		t.Fatal(err)
	}
	copied.start()
	rows, err := strconv.Atoi(copied.read("SELECT COUNT(*) FROM t.w"))
	if err != nil {
		t.Fatal(err)
	}
	if want := sequence(t, got.ReportedGTIDs) - sequence(t, before); rows != want || rows == 0 {
		t.Errorf("position %s after %s: %d rows, want %d", got.ReportedGTIDs, before, rows, want)
	}
}
