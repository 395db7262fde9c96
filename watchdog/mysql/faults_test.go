package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// fault is a real way to break a replica, and the expected diagnosis.
type fault struct {
	name    string
	replica []string // run on the replica only, to cause the fault
	source  []string // run on the source next
	class   state.Class
	reason  state.ID
	errno   int
	heal    []string // run on the replica only, to fix the fault
}

// applierFaults are the faults that both engines report alike. Each starts with the tables as the previous one left
// them.
var applierFaults = []fault{
	{"row-missing by DELETE", []string{"DELETE FROM t.f WHERE id=1"}, []string{"DELETE FROM t.f WHERE id=1"},
		state.ClassDivergent, state.RowMissing, 1032, []string{"INSERT INTO t.f VALUES (1,'x')"}},
	{"row-missing by UPDATE", []string{"DELETE FROM t.f WHERE id=2"}, []string{"UPDATE t.f SET v='z' WHERE id=2"},
		state.ClassDivergent, state.RowMissing, 1032, []string{"INSERT INTO t.f VALUES (2,'x')"}},
	{"row-missing under a foreign key", []string{"SET foreign_key_checks=0", "DELETE FROM t.p WHERE id=1", "SET foreign_key_checks=1"},
		[]string{"INSERT INTO t.c VALUES (1,1)"}, state.ClassDivergent, state.RowMissing, 1452, []string{"INSERT INTO t.p VALUES (1)"}},
	{"duplicate-key", []string{"INSERT INTO t.f VALUES (100,'local')"}, []string{"INSERT INTO t.f VALUES (100,'x')"},
		state.ClassDivergent, state.DuplicateKey, 1062, []string{"DELETE FROM t.f WHERE id=100"}},
	{"table-missing by row", []string{"RENAME TABLE t.f TO t.gone"}, []string{"INSERT INTO t.f VALUES (101,'x')"},
		state.ClassDivergent, state.TableMissing, 1146, []string{"RENAME TABLE t.gone TO t.f"}},
	{"table-missing by ALTER", []string{"RENAME TABLE t.f TO t.gone"}, []string{"ALTER TABLE t.f ADD COLUMN w INT"},
		state.ClassDivergent, state.TableMissing, 1146, []string{"RENAME TABLE t.gone TO t.f"}},
	{"table-missing by DROP", []string{"DROP TABLE t.d1"}, []string{"DROP TABLE t.d1"},
		state.ClassDivergent, state.TableMissing, 1051, []string{"CREATE TABLE t.d1 (id INT PRIMARY KEY)"}},
	{"database-missing", []string{"DROP DATABASE u"}, []string{"CREATE TABLE u.x (id INT PRIMARY KEY)"},
		state.ClassDivergent, state.DatabaseMissing, 1049, []string{"CREATE DATABASE u"}},
	{"database-missing by DROP", []string{"DROP DATABASE u"}, []string{"DROP DATABASE u"},
		state.ClassDivergent, state.DatabaseMissing, 1008, []string{"CREATE DATABASE u"}},
	{"object-exists: database", []string{"CREATE DATABASE n"}, []string{"CREATE DATABASE n"},
		state.ClassDivergent, state.ObjectExists, 1007, []string{"DROP DATABASE n"}},
	{"object-exists: table", []string{"CREATE TABLE t.q (id INT)"}, []string{"CREATE TABLE t.q (id INT)"},
		state.ClassDivergent, state.ObjectExists, 1050, []string{"DROP TABLE t.q"}},
	{"object-exists: column", []string{"ALTER TABLE t.g ADD COLUMN w INT"}, []string{"ALTER TABLE t.g ADD COLUMN w INT"},
		state.ClassDivergent, state.ObjectExists, 1060, []string{"ALTER TABLE t.g DROP COLUMN w"}},
	{"object-exists: index", []string{"CREATE INDEX i ON t.g (v)"}, []string{"CREATE INDEX i ON t.g (v)"},
		state.ClassDivergent, state.ObjectExists, 1061, []string{"DROP INDEX i ON t.g"}},
	{"schema-mismatch: column of DDL", []string{"ALTER TABLE t.g RENAME COLUMN w TO y"}, []string{"ALTER TABLE t.g RENAME COLUMN w TO ww"},
		state.ClassDivergent, state.SchemaMismatch, 1054, []string{"ALTER TABLE t.g RENAME COLUMN y TO w"}},
	{"schema-mismatch: dropped column", []string{"ALTER TABLE t.g DROP COLUMN ww"}, []string{"ALTER TABLE t.g DROP COLUMN ww"},
		state.ClassDivergent, state.SchemaMismatch, 1091, []string{"ALTER TABLE t.g ADD COLUMN ww INT"}},
	{"account-mismatch: exists", []string{"CREATE USER u1"}, []string{"CREATE USER u1"},
		state.ClassDivergent, state.AccountMismatch, 1396, []string{"DROP USER u1"}},
}

// mysqlFaults are the faults that MySQL reports differently from MariaDB.
var mysqlFaults = []fault{
	{"schema-mismatch: foreign key", []string{"SET foreign_key_checks=0", "DROP TABLE t.p2", "SET foreign_key_checks=1"},
		[]string{"ALTER TABLE t.g ADD CONSTRAINT FOREIGN KEY (id) REFERENCES t.p2 (id)"},
		state.ClassDivergent, state.SchemaMismatch, 1824, []string{"CREATE TABLE t.p2 (id INT PRIMARY KEY)", "INSERT INTO t.p2 VALUES (1)"}},
	{"schema-mismatch: type", []string{"ALTER TABLE t.h MODIFY v INT"}, []string{"INSERT INTO t.h VALUES (5,'x')"},
		state.ClassDivergent, state.SchemaMismatch, 13146, []string{"ALTER TABLE t.h MODIFY v VARCHAR(100)"}},
	{"account-mismatch: gone", []string{"DROP USER u1"}, []string{"GRANT SELECT ON t.* TO u1"},
		state.ClassDivergent, state.AccountMismatch, 1410, []string{"CREATE USER u1"}},
}

func TestApplierFaults(t *testing.T) {
	testtier.Integration(t)
	lab.testApplierFaults(t, mysqlFaults)
}

// testApplierFaults injects the shared faults and then the engine's own, one after the other.
func (p *pair) testApplierFaults(t *testing.T, own []fault) {
	p.waitHealthy(t)
	p.source.mustExec(t, "DROP TABLE IF EXISTS t.f, t.g, t.h, t.d1, t.c, t.p, t.p2, t.q", "DROP DATABASE IF EXISTS u",
		"DROP DATABASE IF EXISTS n", "DROP USER IF EXISTS u1",
		"CREATE TABLE t.f (id INT PRIMARY KEY, v VARCHAR(100))", "INSERT INTO t.f VALUES (1,'x'),(2,'x'),(3,'x')",
		"CREATE TABLE t.g (id INT PRIMARY KEY, v INT)", "INSERT INTO t.g VALUES (1,1)", "CREATE TABLE t.h (id INT PRIMARY KEY, v VARCHAR(100))",
		"CREATE TABLE t.d1 (id INT PRIMARY KEY)", "CREATE TABLE t.p (id INT PRIMARY KEY)", "INSERT INTO t.p VALUES (1)",
		"CREATE TABLE t.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t.p (id))",
		"CREATE TABLE t.p2 (id INT PRIMARY KEY)", "INSERT INTO t.p2 VALUES (1)", "CREATE DATABASE u")
	p.waitHealthy(t)
	for _, f := range slices.Concat(applierFaults, own) {
		t.Run(f.name, func(t *testing.T) {
			p.replica.execUnlogged(t, f.replica...)
			before, err := p.source.server.ExecutedGTIDs(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			p.source.mustExec(t, f.source...)
			last, err := p.source.server.ExecutedGTIDs(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			d := p.waitForDiagnosis(t, f.class, f.reason)
			if d.Errno != f.errno || d.Thread != "applier" {
				t.Errorf("evidence %+v, want errno %d", d, f.errno)
			}
			if d.GTID == "" || !p.isGTIDSubset(t, d.GTID, last) || p.isGTIDSubset(t, d.GTID, before) {
				t.Errorf("gtid %q is not between %s and %s", d.GTID, before, last)
			}
			// Restarting the threads only repeats the error.
			p.replica.mustExec(t, "STOP REPLICA", "START REPLICA")
			p.waitForDiagnosis(t, f.class, f.reason)
			p.replica.execUnlogged(t, f.heal...)
			p.replica.mustExec(t, "START REPLICA")
			p.waitHealthy(t)
		})
	}
}

// waitForDiagnosis waits until the shared MySQL replica is diagnosed with this class and reason.
func waitForDiagnosis(t *testing.T, class state.Class, reason state.ID) state.Condition {
	t.Helper()
	return lab.waitForDiagnosis(t, class, reason)
}

func (p *pair) waitForDiagnosis(t *testing.T, class state.Class, reason state.ID) state.Condition {
	t.Helper()
	var s state.State
	var m state.Memory
	deadline := time.Now().Add(30 * time.Second)
	for {
		in := state.Inputs{Current: p.replica.server.Observe(t.Context()), Limits: state.Limits{MaxLag: time.Minute}}
		s, m = state.Assess(m, in, time.Now())
		d := state.Diagnose("db2", s, nil)
		if d.Class == class && d.Reason == reason {
			return s.Fault()
		}
		if time.Now().After(deadline) {
			t.Fatalf("waited in vain for %s/%s, last %s/%s: %s", class, reason, d.Class, d.Reason, d.Detail)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func TestLockWaitIsNotDivergence(t *testing.T) {
	testtier.Integration(t)
	lab.testLockWait(t, "replica_transaction_retries")
}

// testLockWait locks a row on the replica for longer than the applier waits and retries. retries is the name of the
// variable that limits its retries.
func (p *pair) testLockWait(t *testing.T, retries string) {
	p.waitHealthy(t)
	p.replica.mustExec(t, "SET GLOBAL innodb_lock_wait_timeout=1", "SET GLOBAL "+retries+"=0", "STOP REPLICA", "START REPLICA")
	if !p.replica.isMariaDB {
		p.replica.mustExec(t, "SET GLOBAL super_read_only=OFF")
	}
	tx, err := p.replica.root.Begin()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec("SELECT * FROM t.a WHERE id=1 FOR UPDATE"); err != nil {
		t.Fatal(err)
	}
	p.source.mustExec(t, "UPDATE t.a SET v=UUID() WHERE id=1")
	if d := p.waitForDiagnosis(t, state.ClassTransient, state.LockWait); d.Errno != 1205 {
		t.Errorf("%+v", d)
	}
	if err := tx.Rollback(); err != nil {
		t.Fatal(err)
	}
	if !p.replica.isMariaDB {
		p.replica.mustExec(t, "SET GLOBAL super_read_only=ON")
	}
	p.replica.mustExec(t, "SET GLOBAL innodb_lock_wait_timeout=50", "SET GLOBAL "+retries+"=10", "STOP REPLICA", "START REPLICA")
	p.waitHealthy(t)
}

func TestStoppedThreads(t *testing.T) {
	testtier.Integration(t)
	lab.testStoppedThreads(t, "SELECT MAX(PROCESSLIST_ID) FROM performance_schema.threads WHERE NAME='thread/sql/replica_sql'", state.ApplierKilled)
}

// testStoppedThreads stops the replication threads in every possible way. applier is the query for the SQL thread's id,
// and killed is the expected reason after that thread is killed.
func (p *pair) testStoppedThreads(t *testing.T, applier string, killed state.ID) {
	p.waitHealthy(t)
	s, ctx := p.replica.server, t.Context()
	p.replica.mustExec(t, "STOP REPLICA IO_THREAD")
	p.waitForDiagnosis(t, state.ClassStopped, state.ReceiverStopped)
	p.replica.mustExec(t, "STOP REPLICA")
	p.waitForDiagnosis(t, state.ClassStopped, state.ThreadsStopped)
	p.replica.mustExec(t, "START REPLICA IO_THREAD")
	p.waitForDiagnosis(t, state.ClassStopped, state.ApplierStopped)
	for range 2 {
		if err := s.StartReplica(ctx); err != nil {
			t.Fatal(err)
		}
	}
	p.waitHealthy(t)

	// MariaDB reports the thread as running a moment before the process list names it.
	var applierID string
	waitFor(t, "the SQL thread to appear in the process list", func() bool {
		applierID = p.replica.queryValue(t, applier)
		return applierID != ""
	})
	p.replica.mustExec(t, "KILL "+applierID)
	p.waitForDiagnosis(t, state.ClassStopped, killed)
	if err := s.StartReplica(ctx); err != nil {
		t.Fatal(err)
	}
	p.waitHealthy(t)
}

// A server that is made writable just before its threads are restarted must not start replicating again.
func TestPromotedServerDoesNotRestartReplication(t *testing.T) {
	waitHealthy(t)
	lab.replica.mustExec(t, "SET GLOBAL read_only=OFF")
	err := lab.replica.server.RestartReplica(t.Context())
	receiver := lab.replica.server.Observe(t.Context()).Sources[0].Receiver.Running
	lab.replica.mustExec(t, "SET GLOBAL super_read_only=ON", "START REPLICA")
	if !errors.Is(err, errPromoted) || receiver != state.ThreadStopped {
		t.Errorf("%v, receiver %s", err, receiver)
	}
	waitHealthy(t)
}

// A failover that begins between the stop and the start needs the I/O thread stopped.
func TestInterruptedRefetchStartsNothing(t *testing.T) {
	waitHealthy(t)
	for _, checkErr := range []error{nil, ErrDown} {
		ctx, cancel := context.WithCancel(t.Context())
		err := lab.replica.server.RefetchRelayLogs(ctx, "", func(context.Context) error {
			if checkErr == nil {
				cancel()
			}
			return checkErr
		})
		cancel()

		source := lab.replica.server.Observe(t.Context()).Sources[0]
		lab.replica.mustExec(t, "START REPLICA")
		if err == nil || !source.BothStopped() {
			t.Errorf("%v, %+v", err, source)
		}
		waitHealthy(t)
	}
}

func TestWrongPassword(t *testing.T) {
	testtier.Integration(t)
	lab.testRefusedAccount(t, 13120, func() {
		// After its retries MySQL gives up; the fault is the same.
		waitFor(t, "the receiver to give up", func() bool {
			obs := lab.replica.server.Observe(t.Context())
			return obs.Reachable && obs.Sources[0].Receiver.Running == state.ThreadStopped
		})
		lab.waitForDiagnosis(t, state.ClassCredential, state.AccessDenied)
	})
}

// testRefusedAccount changes the replication account's password, locks it, and revokes its privilege. deniedErrno is
// the engine's error for the missing privilege.
func (p *pair) testRefusedAccount(t *testing.T, deniedErrno int, afterWrongPassword func()) {
	p.waitHealthy(t)
	reconnect := func() { p.replica.mustExec(t, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD") }
	p.source.mustExec(t, "ALTER USER repl@'%' IDENTIFIED BY 'other'")
	reconnect()
	d := p.waitForDiagnosis(t, state.ClassCredential, state.AccessDenied)
	if d.Errno != 1045 || strings.Contains(fmt.Sprint(d), replPassword) {
		t.Errorf("%+v", d)
	}
	afterWrongPassword()
	p.source.mustExec(t, "ALTER USER repl@'%' IDENTIFIED BY "+quote.Literal(replPassword), "ALTER USER repl@'%' ACCOUNT LOCK")
	reconnect()
	p.waitForDiagnosis(t, state.ClassCredential, state.AccountLocked)
	p.source.mustExec(t, "ALTER USER repl@'%' ACCOUNT UNLOCK", "REVOKE REPLICATION SLAVE ON *.* FROM repl@'%'")
	reconnect()
	if d := p.waitForDiagnosis(t, state.ClassCredential, state.AccessDenied); d.Errno != deniedErrno && d.Errno != 1045 {
		t.Errorf("%+v", d)
	}
	p.source.mustExec(t, "GRANT REPLICATION SLAVE ON *.* TO repl@'%'")
	reconnect()
	p.waitHealthy(t)
}

func TestUnreachableSourceIsDiagnosed(t *testing.T) {
	waitHealthy(t)
	lab.source.killProcess()
	if d := waitForDiagnosis(t, state.ClassTransient, state.SourceUnreachable); d.Thread != "receiver" {
		t.Errorf("%+v", d)
	}
	if obs := lab.source.server.Observe(t.Context()); obs.Failure != state.FailureDown {
		t.Errorf("the source itself: %q, %s", obs.Failure, obs.Err)
	}
	waitFor(t, "the receiver to give up", func() bool {
		obs := lab.replica.server.Observe(t.Context())
		return obs.Reachable && obs.Sources[0].Receiver.Running == state.ThreadStopped
	})
	waitForDiagnosis(t, state.ClassTransient, state.SourceUnreachable)
	if err := lab.source.start(); err != nil {
		t.Fatal(err)
	}
	if err := lab.replica.server.StartReplica(t.Context()); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t)
}

func TestPurgedBinlogsAreDiagnosed(t *testing.T) {
	waitHealthy(t)
	lab.replica.mustExec(t, "STOP REPLICA")
	before, err := lab.source.server.ExecutedGTIDs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	row := fmt.Sprintf("INSERT INTO t.a VALUES (%d,'purged')", time.Now().Unix())
	lab.source.mustExec(t, row, "FLUSH BINARY LOGS")
	after, err := lab.source.server.ExecutedGTIDs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	currentLog := lab.source.queryValue(t, "SELECT LOCAL->>'$.binary_log_file' FROM performance_schema.log_status")
	waitFor(t, "the logs to be purged", func() bool {
		// The source keeps a log for as long as the stopped replica's dump thread has it open.
		lab.source.mustExec(t, "PURGE BINARY LOGS TO '"+currentLog+"'")
		return lab.isGTIDSubset(t, after, lab.source.server.Observe(t.Context()).Purged)
	})
	lab.replica.mustExec(t, "START REPLICA")
	if d := waitForDiagnosis(t, state.ClassPurged, state.Purged); d.Errno != 13114 || d.Thread != "receiver" {
		t.Errorf("%+v", d)
	}
	missing, err := gtidset.Subtract(after, before)
	if err != nil || !gtidset.IsSingleMySQL(missing) {
		t.Fatal(missing, err)
	}
	lab.replica.mustExec(t, "SET GLOBAL super_read_only=OFF", "SET GTID_NEXT='"+missing+"'", row,
		"SET GTID_NEXT=AUTOMATIC", "SET GLOBAL super_read_only=ON", "START REPLICA")
	waitHealthy(t)
}

func TestMoreGTIDsThanTheSource(t *testing.T) {
	waitHealthy(t)
	// A transaction of the source that the source has not made yet.
	ahead := fmt.Sprintf("SET GTID_NEXT='%s:%d'", lab.source.queryValue(t, "SELECT @@server_uuid"), time.Now().UnixNano())
	lab.replica.mustExec(t, "STOP REPLICA", "SET GLOBAL super_read_only=OFF", ahead, "BEGIN", "COMMIT",
		"SET GTID_NEXT=AUTOMATIC", "SET GLOBAL super_read_only=ON", "START REPLICA")
	if d := waitForDiagnosis(t, state.ClassUnknown, state.AheadOfSource); d.Errno != 13114 {
		t.Errorf("%+v", d)
	}
	lab.source.mustExec(t, ahead, "BEGIN", "COMMIT", "SET GTID_NEXT=AUTOMATIC")
	lab.replica.mustExec(t, "START REPLICA")
	waitHealthy(t)
}

// A frozen server counts as hung, not as down. Repeated probes must not pile up sessions on it.
func TestObserveOfAFrozenServer(t *testing.T) {
	waitHealthy(t)
	s := openServer(t, Options{Socket: lab.replica.socket, User: "resilver", Timeout: 300 * time.Millisecond})
	waitFor(t, "the server to answer", func() bool { return s.Observe(t.Context()).Reachable })
	const connected = "SELECT VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME='Connections'"
	began, err := strconv.Atoi(lab.replica.queryValue(t, connected))
	if err != nil {
		t.Fatal(err)
	}
	freeze(t, lab.replica, func() {
		for range 20 {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			start := time.Now()
			obs := s.Observe(ctx)
			cancel()
			if obs.Reachable || obs.Failure != state.FailureHung {
				t.Errorf("trouble %q: %s", obs.Failure, obs.Err)
			}
			if took := time.Since(start); took > time.Second {
				t.Errorf("took %s", took)
			}
		}
	})
	waitFor(t, "the thawed server to answer", func() bool { obs := s.Observe(t.Context()); return obs.Reachable })
	// Allow for the pool's sessions, the session that kills statements, and the later probes.
	if n, err := strconv.Atoi(lab.replica.queryValue(t, connected)); err != nil || n > began+maxSessions+4 {
		t.Errorf("%d connections were made while it stood still", n-began)
	}
	waitHealthy(t)
}
