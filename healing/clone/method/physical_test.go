package method_test

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/clone/tool"
)

// withTestTables creates InnoDB and Aria tables with some data.
func withTestTables(s *testServer) *testServer {
	s.exec("CREATE DATABASE t", "CREATE TABLE t.w (i INT PRIMARY KEY AUTO_INCREMENT, at CHAR(40)) ENGINE=InnoDB",
		"CREATE TABLE t.aria (i INT PRIMARY KEY, b VARCHAR(2000)) ENGINE=Aria", "CREATE TABLE t.bulk (i INT PRIMARY KEY, b VARCHAR(2000)) ENGINE=InnoDB",
		"INSERT INTO t.aria SELECT seq, REPEAT(MD5(seq), 50) FROM t.seq_1_to_500",
		"INSERT INTO t.bulk SELECT seq, REPEAT(MD5(seq), 50) FROM t.seq_1_to_300")
	return s
}

// startWriter writes rows, one transaction each, until the function returned is called.
func (s *testServer) startWriter() (stop func()) {
	s.t.Helper()
	over := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-over:
				return
			case <-time.After(time.Millisecond):
			}
			if _, err := s.db.Exec("INSERT INTO t.w (at) VALUES (@@gtid_binlog_pos)"); err != nil {
				s.t.Error(err)
				return
			}
		}
	})
	return func() { close(over); wg.Wait() }
}

// toolDirsWithLowFileLimit returns a search path whose mariadb-backup starts with a soft limit of 100 open files, in
// place of the usual 1024. The hard limit is unchanged.
func toolDirsWithLowFileLimit(t *testing.T) []string {
	t.Helper()
	dir := ownedTempDir(t)
	bin, _ := mariaBin(t)
	write(t, filepath.Join(dir, "mariadb-backup"), "#!/bin/sh\nulimit -S -n 100\nexec "+filepath.Join(bin, "mariadb-backup")+" \"$@\"\n")
	return append([]string{dir}, toolDirs(t)...)
}

// TestMariabackupCloneStartsAtReportedPosition clones a primary under write load, with more tablespaces than the tool's
// initial open file limit.
func TestMariabackupCloneStartsAtReportedPosition(t *testing.T) {
	donor := withTestTables(newMaria(t, "log_bin=binlog").start().withBackupAccount())
	donor.exec("CREATE TABLE t.many (i INT PRIMARY KEY) ENGINE=InnoDB PARTITION BY HASH (i) PARTITIONS 150")
	dirs := toolDirsWithLowFileLimit(t)
	before := donor.read("SELECT @@gtid_binlog_pos")
	stop := donor.startWriter()
	eventually(t, 10*time.Second, func() error {
		if donor.read("SELECT COUNT(*) FROM t.w") < "5" {
			return errors.New("the writer has not begun")
		}
		return nil
	})
	d := newTestDonor(t, donor.serverInfo("mariadb", donor.version()), func(o *options) { o.Tools.Dirs = dirs })
	m := mariabackup(t, dirs...)
	if fits, why := m.Eligible(t.Context(), method.Facts{Flavor: "mariadb", VersionNumber: donor.version()}); !fits {
		t.Fatal(why)
	}
	job := newJob(t, d.open)
	var done, total atomic.Int64
	got, err := m.Stage(t.Context(), job, func(n, all int64) { done.Store(n); total.Store(all) })
	if err != nil {
		t.Fatal(err)
	}
	stop()
	if err := d.served(); err != nil {
		t.Error(err)
	}
	if got.Bytes < 5<<20 || done.Load() != got.Bytes || total.Load() < got.Bytes {
		t.Errorf("%d bytes, progress %d of %d", got.Bytes, done.Load(), total.Load())
	}
	if err := m.Prepare(t.Context(), job); err != nil {
		t.Fatal(err)
	}
	if entries, _ := os.ReadDir(d.state); len(entries) != 0 {
		t.Errorf("left in the state directory: %v", entries)
	}
	for _, path := range []string{job.CloneDir, job.CloneDir + "/ibdata1", job.CloneDir + "/t/bulk.ibd"} {
		info, err := os.Stat(path)
		if uid, _ := serverOwner(t); err != nil || info.Sys().(*syscall.Stat_t).Uid != uid {
			t.Errorf("%s: %v, %v", path, info, err)
		}
	}
	copied := mariaOn(t, job.CloneDir).start()
	rows, err := strconv.Atoi(copied.read("SELECT COUNT(*) FROM t.w"))
	if err != nil {
		t.Fatal(err)
	}
	if want := sequence(t, got.ReportedGTIDs) - sequence(t, before); rows != want {
		t.Errorf("position %s after %s: %d rows, want %d", got.ReportedGTIDs, before, rows, want)
	}
	for _, table := range []string{"t.aria", "t.bulk"} {
		if a, b := donor.read("SELECT SUM(CRC32(b)) FROM "+table), copied.read("SELECT SUM(CRC32(b)) FROM "+table); a != b {
			t.Errorf("%s: %s at the donor, %s in the copy", table, a, b)
		}
	}
	if left := leftoverProcesses(t, job.StagingArea); len(left) > 1 { // the server above is one
		t.Errorf("processes are left: %v", left)
	}
}

// The tool reads backup-my.cnf despite --no-defaults.
func TestMariabackupIgnoresTheDonorsPluginsAndPaths(t *testing.T) {
	donor := withTestTables(newMaria(t, "log_bin=binlog").start().withBackupAccount())
	job := newJob(t, newTestDonor(t, donor.serverInfo("mariadb", donor.version()), func(*options) {}).open)
	m := mariabackup(t)
	if _, err := m.Stage(t.Context(), job, func(int64, int64) {}); err != nil {
		t.Fatal(err)
	}

	path := job.CloneDir + "/backup-my.cnf"
	received, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	missing := job.StagingArea + "/missing"
	write(t, path, string(received)+"plugin_dir="+missing+"\nplugin_load=absent=absent\n!includedir "+missing+"\n")

	if err := m.Prepare(t.Context(), job); err != nil {
		t.Fatal(err)
	}
	if used, err := os.ReadFile(path); err != nil || strings.Contains(string(used), "plugin") {
		t.Errorf("the tool read %q, %v", used, err)
	}
}

func sequence(t *testing.T, gtid string) int {
	t.Helper()
	n, err := strconv.Atoi(gtid[strings.LastIndex(gtid, "-")+1:])
	if err != nil {
		t.Fatalf("%q: %v", gtid, err)
	}
	return n
}

// TestMariabackupOfReplicaReportsSourcePosition streams through the peer ports.
func TestMariabackupOfReplicaReportsSourcePosition(t *testing.T) {
	primary := newMaria(t, "log_bin=binlog").start()
	replica := newMaria(t, "log_bin=binlog", "log_slave_updates=ON").start().withBackupAccount()
	primary.exec("CREATE USER repl@'127.0.0.1' IDENTIFIED BY 'secret'", "GRANT REPLICATION SLAVE ON *.* TO repl@'127.0.0.1'")
	replica.exec("SET GLOBAL gtid_slave_pos = '"+primary.read("SELECT @@gtid_binlog_pos")+"'",
		"CHANGE MASTER TO master_host='127.0.0.1', master_port="+strconv.Itoa(primary.port)+", master_user='repl', master_password='secret', master_use_gtid=slave_pos",
		"START SLAVE")
	withTestTables(primary)
	eventually(t, 20*time.Second, func() error {
		if p, r := primary.read("SELECT @@gtid_binlog_pos"), replica.read("SELECT @@gtid_slave_pos"); p != r {
			return errors.New(r + " is not " + p)
		}
		return nil
	})
	live := replica.serverInfo("mariadb", replica.version())
	live.IsReplica, live.ApplierRunning = true, true
	d := newTestDonor(t, live, func(o *options) {
		o.Backups[tool.Mariabackup] = settings{Args: []string{"--safe-slave-backup"}}
	})
	d.restore = func() error {
		_, err := replica.db.Exec("START SLAVE SQL_THREAD")
		return err
	}
	open := overPeers(t, d)
	m, job := mariabackup(t), newJob(t, open)
	got, err := m.Stage(t.Context(), job, func(int64, int64) {})
	if err != nil {
		t.Fatal(err)
	}
	if want := primary.read("SELECT @@gtid_binlog_pos"); got.ReportedGTIDs != want {
		t.Errorf("reported %q, want %q", got.ReportedGTIDs, want)
	}
	if err := d.served(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(job.CloneDir, "xtrabackup_slave_info")); err != nil {
		t.Error(err)
	}

	// A tool that is killed under --safe-slave-backup leaves the applier stopped. The donor restarts it.
	d.limit.SetLimit(200 << 10)
	killed := make(chan error, 1)
	go func() {
		_, err := m.Stage(t.Context(), newJob(t, open), func(int64, int64) {})
		killed <- err
	}()
	applier := func() string {
		return replica.read("SELECT COUNT(*) FROM information_schema.processlist WHERE command = 'Slave_SQL'")
	}
	eventually(t, 20*time.Second, func() error {
		if n := applier(); n != "0" {
			return errors.New("the tool has not stopped the applier")
		}
		return nil
	})
	kill9(t, d.state)
	if err := <-killed; err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("the recipient: %v", err)
	}
	if err := d.served(); err == nil || !strings.Contains(err.Error(), "killed") {
		t.Errorf("the donor: %v", err)
	}
	eventually(t, 20*time.Second, func() error { // its thread names itself after START has answered
		if n := applier(); n != "1" {
			return errors.New("the applier stands still")
		}
		return nil
	})
}

// kill9 kills the tool that the donor's record names.
func kill9(t *testing.T, state string) {
	t.Helper()
	var pid int
	eventually(t, 20*time.Second, func() (err error) {
		pid, err = recordedPID(state)
		return err
	})
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

// TestFullRecipientDiskFailsWithToolMessage simulates the full disk with a file size limit.
func TestFullRecipientDiskFailsWithToolMessage(t *testing.T) {
	donor := withTestTables(newMaria(t, "log_bin=binlog").start().withBackupAccount())
	d := newTestDonor(t, donor.serverInfo("mariadb", donor.version()), nil)
	bin, _ := mariaBin(t)
	dir := ownedTempDir(t)
	for name, script := range map[string]string{
		"mbstream":       "trap '' XFSZ\nulimit -f 2000\nexec " + bin + "/mbstream \"$@\"",
		"mariadb-backup": "exec " + bin + "/mariadb-backup \"$@\"",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	job := newJob(t, d.open)
	_, err := mariabackup(t, dir).Stage(t.Context(), job, func(int64, int64) {})
	if err == nil || !strings.Contains(err.Error(), "Errcode: 27") {
		t.Errorf("the recipient: %v", err)
	}
	if err := d.served(); err == nil {
		t.Error("the donor thinks that all went well")
	}
	if left := leftoverProcesses(t, job.StagingArea); len(left) != 0 {
		t.Errorf("processes are left: %v", left)
	}
}

// TestMariabackupIsRefusedByTheServer checks that the recipient learns of a missing account or privilege from the real
// tool.
func TestMariabackupIsRefusedByTheServer(t *testing.T) {
	donor := newMaria(t, "log_bin=binlog").start()
	d := newTestDonor(t, donor.serverInfo("mariadb", donor.version()), func(o *options) {
		o.Backups[tool.Mariabackup] = settings{Args: []string{"--user=nobody-here"}}
	})
	_, err := mariabackup(t).Stage(t.Context(), newJob(t, d.open), func(int64, int64) {})
	if err == nil || !strings.Contains(err.Error(), "Access denied") {
		t.Errorf("without an account: %v", err)
	}
	_ = d.served()
	if _, err := mariabackup(t).Stage(t.Context(), newJob(t, nil), nil); err == nil {
		t.Error("no donor, and a copy")
	}
}
