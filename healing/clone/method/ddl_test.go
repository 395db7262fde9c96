package method_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/workload"
	"resilver/healing/clone/donor"
	"resilver/healing/clone/inventory"
	"resilver/healing/clone/transfer"
)

// stageHooks is a connection from the backup tool. It runs a statement's hook before the server gets that statement.
type stageHooks struct {
	*net.UnixConn
	hooks map[string]func()
}

func (c stageHooks) Read(b []byte) (int, error) {
	n, err := c.UnixConn.Read(b)
	for statement, hook := range c.hooks {
		if bytes.HasSuffix(b[:n], []byte(statement)) {
			hook()
		}
	}
	return n, err
}

// socketWithHooks returns a socket that leads to the server, and runs hooks between the stages of a backup.
func (s *testServer) socketWithHooks(hooks map[string]func()) string {
	path := s.dir + "/hooks.sock"
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		s.t.Fatal(err)
	}
	chownToOwner(s.t, path)

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s.t.Cleanup(func() { cancel(); _ = listener.Close(); running.Wait() })
	running.Go(func() {
		for {
			conn, err := listener.AcceptUnix()
			if err != nil {
				return
			}
			running.Go(func() {
				if server, err := donor.DialAs(ctx, ownerName(s.t), s.socket); err == nil {
					_ = transfer.Proxy(ctx, server, stageHooks{conn, hooks}, transfer.Flow{})
				}
			})
		}
	})
	return path
}

// script returns a function that runs the statements, which are separated by semicolons.
func (s *testServer) script(statements string) func() {
	return func() {
		for statement := range strings.SplitSeq(strings.ReplaceAll(statements, "~", "`"), ";") {
			if _, err := s.db.Exec(statement); err != nil {
				s.t.Errorf("%s: %v", statement, err)
			}
		}
	}
}

func (s *testServer) contents() workload.Contents {
	s.t.Helper()
	contents, err := workload.Describe(s.t.Context(), s.db)
	if err != nil {
		s.t.Fatal(err)
	}
	return contents
}

// TestMariabackupCloneHasTablesThatDDLTouched runs DDL after the tool has copied InnoDB and Aria tables, and again after
// it has copied the others.
func TestMariabackupCloneHasTablesThatDDLTouched(t *testing.T) {
	source := newMaria(t, "log_bin=binlog", "sync_frm=0", "innodb_flush_log_at_trx_commit=0").start().withBackupAccount()
	var before, early, late []string
	for _, engine := range []string{"InnoDB", "Aria", "MyISAM"} {
		expand := strings.NewReplacer("$", engine, "ROWS", "(id INT PRIMARY KEY) ENGINE="+engine).Replace
		before = append(before, expand(`CREATE DATABASE $; CREATE DATABASE $_reused; CREATE DATABASE $_renamed;
			CREATE TABLE $.a ROWS SELECT 1 id; CREATE TABLE $.b ROWS SELECT 2 id; CREATE TABLE $.~né-1~ ROWS SELECT 3 id;
			CREATE TABLE $.dropped ROWS SELECT 4 id; CREATE TABLE $.converted ROWS SELECT 5 id; CREATE TABLE $.emptied ROWS SELECT 6 id;
			CREATE TABLE $.refilled ROWS SELECT seq id FROM $.seq_1_to_9000; CREATE TABLE $.part ROWS SELECT 6 id;
			CREATE TABLE $.exchanged ROWS PARTITION BY HASH (id) PARTITIONS 3; INSERT INTO $.exchanged VALUES (3), (4);
			CREATE TABLE $_reused.old ROWS SELECT 7 id; CREATE TABLE $_renamed.t ROWS SELECT 8 id`))
		early = append(early, expand(`ALTER TABLE $.exchanged EXCHANGE PARTITION p0 WITH TABLE $.part;
			TRUNCATE TABLE $.refilled; INSERT INTO $.refilled SELECT seq FROM $.seq_5000_to_12000;
			RENAME TABLE $.a TO $.tmp, $.b TO $.a, $.tmp TO $.b; CREATE TABLE $.created ROWS SELECT 9 id;
			DROP DATABASE $_reused; CREATE DATABASE $_reused; CREATE TABLE $_reused.t ROWS SELECT 10 id`))
		late = append(late, expand(`TRUNCATE TABLE $.emptied; DROP TABLE $.dropped;
			RENAME TABLE $.~né-1~ TO $.~né-2~, $.created TO $.~né-1~; DROP TABLE $.converted; CREATE TABLE $.converted (id INT) ENGINE=InnoDB;
			RENAME TABLE $_renamed.t TO $.moved; DROP DATABASE $_renamed`))
	}
	source.script(strings.Join(before, ";"))()
	awaitOldCtimes()

	d := newTestDonor(t, source.serverInfo("mariadb", source.version()), nil)
	d.server.Socket = source.socketWithHooks(map[string]func(){
		"BACKUP STAGE FLUSH":     source.script(strings.Join(early, ";")),
		"BACKUP STAGE BLOCK_DDL": source.script(strings.Join(late, ";")),
	})
	m, job := mariabackup(t), newJob(t, d.open)
	copied, err := m.Stage(t.Context(), job, func(int64, int64) {})
	if err := errors.Join(err, d.served(), m.Prepare(t.Context(), job)); err != nil {
		t.Fatal(err)
	}

	if position := source.read("SELECT @@gtid_binlog_pos"); copied.ReportedGTIDs != position || !copied.SelfContained {
		t.Errorf("%+v, want a self-contained clone at %s", copied, position)
	}
	clone := mariaOn(t, job.CloneDir).start()
	for _, difference := range clone.contents().Differences(source.contents()) {
		t.Error(difference)
	}
	clone.exec("CREATE TABLE Aria.dropped (id INT) ENGINE=Aria", "CREATE TABLE InnoDB.dropped (id INT)")
}

// awaitOldCtimes waits until existing files no longer count as changed during a backup.
func awaitOldCtimes() { time.Sleep(1100 * time.Millisecond) }

func TestMariabackupCloneWithoutAFileIsRejected(t *testing.T) {
	// The client's options must not hide the tool's statements from the sidecar.
	source := withTestTables(newMaria(t, "log_bin=binlog", "[client]", "ssl", "ssl-verify-server-cert", "ssl-cipher=HIGH").start().withBackupAccount())
	d := newTestDonor(t, source.serverInfo("mariadb", source.version()), nil)
	m, job := mariabackup(t), newJob(t, d.open)
	_, err := m.Stage(t.Context(), job, func(int64, int64) {})
	if err := errors.Join(err, d.served(), os.Remove(job.CloneDir+"/t/aria.MAD")); err != nil {
		t.Fatal(err)
	}

	err = m.Prepare(t.Context(), job)
	if !errors.Is(err, inventory.ErrMismatch) || !strings.Contains(err.Error(), "t/aria.MAD is missing") {
		t.Errorf("got %v", err)
	}
}

func TestMariabackupDropsSchemasForAnOlderRecipient(t *testing.T) {
	source := withTestTables(newMaria(t, "log_bin=binlog").start().withBackupAccount())
	d := newTestDonor(t, source.serverInfo("mariadb", source.version()), nil)
	d.skipsInventory = true
	d.server.Socket = source.socketWithHooks(map[string]func(){"BACKUP STAGE BLOCK_DDL": source.script("DROP DATABASE t")})

	job := newJob(t, d.open)
	copied, err := mariabackup(t).Stage(t.Context(), job, func(int64, int64) {})
	if err := errors.Join(err, d.served()); err != nil || copied.SelfContained || exists(job.CloneDir+"/t/aria.MAD") {
		t.Errorf("%+v, %v; the dropped table is left: %t", copied, err, exists(job.CloneDir+"/t/aria.MAD"))
	}
}
