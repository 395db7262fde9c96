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

// fault is one thing that breaks a replica, injected for real.
type fault struct {
	name    string
	replica []string // run on the replica alone, before
	source  []string // what then happens on the source
	class   state.Class
	reason  state.ID
	errno   int
	heal    []string // run on the replica alone, after
}

// applierFaults are those that both engines word alike, each with the tables
// as the one before left them.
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

// mysqlFaults are those that MySQL words in its own way.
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
	lab.applierFaults(t, mysqlFaults)
}

// applierFaults injects one fault after the other, those of both engines first.
func (p *pair) applierFaults(t *testing.T, own []fault) {
	p.healthy(t)
	p.source.must(t, "DROP TABLE IF EXISTS t.f, t.g, t.h, t.d1, t.c, t.p, t.p2, t.q", "DROP DATABASE IF EXISTS u",
		"DROP DATABASE IF EXISTS n", "DROP USER IF EXISTS u1",
		"CREATE TABLE t.f (id INT PRIMARY KEY, v VARCHAR(100))", "INSERT INTO t.f VALUES (1,'x'),(2,'x'),(3,'x')",
		"CREATE TABLE t.g (id INT PRIMARY KEY, v INT)", "INSERT INTO t.g VALUES (1,1)", "CREATE TABLE t.h (id INT PRIMARY KEY, v VARCHAR(100))",
		"CREATE TABLE t.d1 (id INT PRIMARY KEY)", "CREATE TABLE t.p (id INT PRIMARY KEY)", "INSERT INTO t.p VALUES (1)",
		"CREATE TABLE t.c (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t.p (id))",
		"CREATE TABLE t.p2 (id INT PRIMARY KEY)", "INSERT INTO t.p2 VALUES (1)", "CREATE DATABASE u")
	p.healthy(t)
	for _, f := range slices.Concat(applierFaults, own) {
		t.Run(f.name, func(t *testing.T) {
			p.replica.locally(t, f.replica...)
			before, err := p.source.own.Executed(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			p.source.must(t, f.source...)
			last, err := p.source.own.Executed(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			d := p.diagnosed(t, f.class, f.reason)
			if d.Errno != f.errno || d.Thread != "applier" {
				t.Errorf("evidence %+v, want errno %d", d, f.errno)
			}
			if d.GTID == "" || !p.contains(t, d.GTID, last) || p.contains(t, d.GTID, before) {
				t.Errorf("gtid %q is not between %s and %s", d.GTID, before, last)
			}
			// START only repeats it.
			p.replica.must(t, "STOP REPLICA", "START REPLICA")
			p.diagnosed(t, f.class, f.reason)
			p.replica.locally(t, f.heal...)
			p.replica.must(t, "START REPLICA")
			p.healthy(t)
		})
	}
}

// diagnosed waits for a diagnosis.
func diagnosed(t *testing.T, class state.Class, reason state.ID) state.Condition {
	t.Helper()
	return lab.diagnosed(t, class, reason)
}

func (p *pair) diagnosed(t *testing.T, class state.Class, reason state.ID) state.Condition {
	t.Helper()
	var s state.State
	var m state.Memory
	deadline := time.Now().Add(30 * time.Second)
	for {
		in := state.Inputs{Current: p.replica.own.Observe(t.Context()), Limits: state.Limits{MaxLag: time.Minute}}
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
	lab.lockWait(t, "replica_transaction_retries")
}

// lockWait has a session of the replica hold a row for longer than the
// applier waits and tries again; retries is the variable for that.
func (p *pair) lockWait(t *testing.T, retries string) {
	p.healthy(t)
	p.replica.must(t, "SET GLOBAL innodb_lock_wait_timeout=1", "SET GLOBAL "+retries+"=0", "STOP REPLICA", "START REPLICA")
	if !p.replica.maria {
		p.replica.must(t, "SET GLOBAL super_read_only=OFF")
	}
	tx, err := p.replica.root.Begin()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec("SELECT * FROM t.a WHERE id=1 FOR UPDATE"); err != nil {
		t.Fatal(err)
	}
	p.source.must(t, "UPDATE t.a SET v=UUID() WHERE id=1")
	if d := p.diagnosed(t, state.ClassTransient, state.LockWait); d.Errno != 1205 {
		t.Errorf("%+v", d)
	}
	if err := tx.Rollback(); err != nil {
		t.Fatal(err)
	}
	if !p.replica.maria {
		p.replica.must(t, "SET GLOBAL super_read_only=ON")
	}
	p.replica.must(t, "SET GLOBAL innodb_lock_wait_timeout=50", "SET GLOBAL "+retries+"=10", "STOP REPLICA", "START REPLICA")
	p.healthy(t)
}

func TestStoppedThreads(t *testing.T) {
	testtier.Integration(t)
	lab.stoppedThreads(t, "SELECT PROCESSLIST_ID FROM performance_schema.threads WHERE NAME='thread/sql/replica_sql'", state.ApplierKilled)
}

// stoppedThreads stops the threads in every way; applier asks for the id of
// that thread, killed is the reason once it was killed.
func (p *pair) stoppedThreads(t *testing.T, applier string, killed state.ID) {
	p.healthy(t)
	s, ctx := p.replica.own, t.Context()
	p.replica.must(t, "STOP REPLICA IO_THREAD")
	p.diagnosed(t, state.ClassStopped, state.ReceiverStopped)
	p.replica.must(t, "STOP REPLICA")
	p.diagnosed(t, state.ClassStopped, state.ThreadsStopped)
	p.replica.must(t, "START REPLICA IO_THREAD")
	p.diagnosed(t, state.ClassStopped, state.ApplierStopped)
	for range 2 {
		if err := s.StartReplica(ctx); err != nil {
			t.Fatal(err)
		}
	}
	p.healthy(t)
	p.replica.must(t, "KILL "+p.replica.value(t, applier))
	p.diagnosed(t, state.ClassStopped, killed)
	if err := s.StartReplica(ctx); err != nil {
		t.Fatal(err)
	}
	p.healthy(t)
}

// TestPromotedStaysStopped: a server that is made writable while its threads are to be
// restarted follows nobody.
func TestPromotedStaysStopped(t *testing.T) {
	healthy(t)
	lab.replica.must(t, "SET GLOBAL read_only=OFF")
	err := lab.replica.own.RestartReplica(t.Context())
	receiver := lab.replica.own.Observe(t.Context()).Sources[0].Receiver.Running
	lab.replica.must(t, "SET GLOBAL super_read_only=ON", "START REPLICA")
	if !errors.Is(err, errPromoted) || receiver != state.ThreadStopped {
		t.Errorf("%v, receiver %s", err, receiver)
	}
	healthy(t)
}

// A failover that begins between the stop and the start needs the I/O thread stopped.
func TestInterruptedRefetchStartsNothing(t *testing.T) {
	healthy(t)
	for _, checkErr := range []error{nil, ErrDown} {
		ctx, cancel := context.WithCancel(t.Context())
		err := lab.replica.own.Refetch(ctx, "", func(context.Context) error {
			if checkErr == nil {
				cancel()
			}
			return checkErr
		})
		cancel()

		source := lab.replica.own.Observe(t.Context()).Sources[0]
		lab.replica.must(t, "START REPLICA")
		if err == nil || !source.BothStopped() {
			t.Errorf("%v, %+v", err, source)
		}
		healthy(t)
	}
}

func TestWrongPassword(t *testing.T) {
	testtier.Integration(t)
	lab.wrongPassword(t, 13120, func() {
		// After its retries MySQL gives up; the fault is the same.
		until(t, "the receiver to give up", func() bool {
			obs := lab.replica.own.Observe(t.Context())
			return obs.Reachable && obs.Sources[0].Receiver.Running == state.ThreadStopped
		})
		lab.diagnosed(t, state.ClassCredential, state.AccessDenied)
	})
}

// wrongPassword takes everything from the account that it needs; noRight is
// the server's number for a missing privilege.
func (p *pair) wrongPassword(t *testing.T, noRight int, then func()) {
	p.healthy(t)
	again := func() { p.replica.must(t, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD") }
	p.source.must(t, "ALTER USER repl@'%' IDENTIFIED BY 'other'")
	again()
	d := p.diagnosed(t, state.ClassCredential, state.AccessDenied)
	if d.Errno != 1045 || strings.Contains(fmt.Sprint(d), replPassword) {
		t.Errorf("%+v", d)
	}
	then()
	p.source.must(t, "ALTER USER repl@'%' IDENTIFIED BY "+quote.Literal(replPassword), "ALTER USER repl@'%' ACCOUNT LOCK")
	again()
	p.diagnosed(t, state.ClassCredential, state.AccountLocked)
	p.source.must(t, "ALTER USER repl@'%' ACCOUNT UNLOCK", "REVOKE REPLICATION SLAVE ON *.* FROM repl@'%'")
	again()
	if d := p.diagnosed(t, state.ClassCredential, state.AccessDenied); d.Errno != noRight && d.Errno != 1045 {
		t.Errorf("%+v", d)
	}
	p.source.must(t, "GRANT REPLICATION SLAVE ON *.* TO repl@'%'")
	again()
	p.healthy(t)
}

func TestSourceDown(t *testing.T) {
	healthy(t)
	lab.source.end()
	if d := diagnosed(t, state.ClassTransient, state.SourceUnreachable); d.Thread != "receiver" {
		t.Errorf("%+v", d)
	}
	if obs := lab.source.own.Observe(t.Context()); obs.Failure != state.FailureDown {
		t.Errorf("the source itself: %q, %s", obs.Failure, obs.Err)
	}
	until(t, "the receiver to give up", func() bool {
		obs := lab.replica.own.Observe(t.Context())
		return obs.Reachable && obs.Sources[0].Receiver.Running == state.ThreadStopped
	})
	diagnosed(t, state.ClassTransient, state.SourceUnreachable)
	if err := lab.source.start(); err != nil {
		t.Fatal(err)
	}
	if err := lab.replica.own.StartReplica(t.Context()); err != nil {
		t.Fatal(err)
	}
	healthy(t)
}

func TestPurged(t *testing.T) {
	healthy(t)
	lab.replica.must(t, "STOP REPLICA")
	before, err := lab.source.own.Executed(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	row := fmt.Sprintf("INSERT INTO t.a VALUES (%d,'purged')", time.Now().Unix())
	lab.source.must(t, row, "FLUSH BINARY LOGS")
	after, err := lab.source.own.Executed(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	lab.source.must(t, "PURGE BINARY LOGS TO '"+lab.source.value(t, "SELECT LOCAL->>'$.binary_log_file' FROM performance_schema.log_status")+"'")
	lab.replica.must(t, "START REPLICA")
	if d := diagnosed(t, state.ClassPurged, state.Purged); d.Errno != 13114 || d.Thread != "receiver" {
		t.Errorf("%+v", d)
	}
	if purged := lab.source.own.Observe(t.Context()).Purged; !lab.contains(t, after, purged) {
		t.Errorf("purged %q", purged)
	}
	missing, err := gtidset.Subtract(after, before)
	if err != nil || !gtidset.IsSingleMySQL(missing) {
		t.Fatal(missing, err)
	}
	lab.replica.must(t, "SET GLOBAL super_read_only=OFF", "SET GTID_NEXT='"+missing+"'", row,
		"SET GTID_NEXT=AUTOMATIC", "SET GLOBAL super_read_only=ON", "START REPLICA")
	healthy(t)
}

func TestMoreGTIDsThanTheSource(t *testing.T) {
	healthy(t)
	// A transaction of the source that the source has not made yet.
	ahead := fmt.Sprintf("SET GTID_NEXT='%s:%d'", lab.source.value(t, "SELECT @@server_uuid"), time.Now().UnixNano())
	lab.replica.must(t, "STOP REPLICA", "SET GLOBAL super_read_only=OFF", ahead, "BEGIN", "COMMIT",
		"SET GTID_NEXT=AUTOMATIC", "SET GLOBAL super_read_only=ON", "START REPLICA")
	if d := diagnosed(t, state.ClassUnknown, state.AheadOfSource); d.Errno != 13114 {
		t.Errorf("%+v", d)
	}
	lab.source.must(t, ahead, "BEGIN", "COMMIT", "SET GTID_NEXT=AUTOMATIC")
	lab.replica.must(t, "START REPLICA")
	healthy(t)
}

// A server that stands still is not down: its statements hang, the answer is
// unknown, and however often it is asked no sessions pile up in it.
func TestObserveOfAFrozenServer(t *testing.T) {
	healthy(t)
	s := open(t, Options{Socket: lab.replica.socket, User: "resilver", Timeout: 300 * time.Millisecond})
	if obs := s.Observe(t.Context()); !obs.Reachable {
		t.Fatal(obs.Err)
	}
	const connected = "SELECT VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME='Connections'"
	began, err := strconv.Atoi(lab.replica.value(t, connected))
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
	until(t, "the thawed server to answer", func() bool { obs := s.Observe(t.Context()); return obs.Reachable })
	// The pool's places, one that kills, and the observations since.
	if n, err := strconv.Atoi(lab.replica.value(t, connected)); err != nil || n > began+maxSessions+4 {
		t.Errorf("%d connections were made while it stood still", n-began)
	}
	healthy(t)
}
