package mysql

import (
	"fmt"
	"testing"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// mariaFaults are the faults that MariaDB reports differently from MySQL.
var mariaFaults = []fault{
	{"duplicate-key by statement", []string{"INSERT INTO t.f (id, v) VALUES (102,'local')"},
		[]string{"SET SESSION binlog_format=STATEMENT", "INSERT INTO t.f (id, v) VALUES (102,'Permission denied (13), disk is full')", "SET SESSION binlog_format=ROW"},
		state.ClassDivergent, state.DuplicateKey, 1062, []string{"DELETE FROM t.f WHERE id=102"}},
	{"schema-mismatch: column count", []string{"ALTER TABLE t.h DROP COLUMN v"},
		[]string{"SET SESSION binlog_format=STATEMENT", "INSERT INTO t.h VALUES (4,'x')", "SET SESSION binlog_format=ROW"},
		state.ClassDivergent, state.SchemaMismatch, 1136, []string{"ALTER TABLE t.h ADD COLUMN v VARCHAR(100)"}},
	{"schema-mismatch: foreign key", []string{"SET foreign_key_checks=0", "DROP TABLE t.p2", "SET foreign_key_checks=1"},
		[]string{"ALTER TABLE t.g ADD CONSTRAINT FOREIGN KEY (id) REFERENCES t.p2 (id)"},
		state.ClassDivergent, state.SchemaMismatch, 1005, []string{"CREATE TABLE t.p2 (id INT PRIMARY KEY)", "INSERT INTO t.p2 VALUES (1)"}},
	{"schema-mismatch: type", []string{"ALTER TABLE t.h DROP COLUMN v, ADD COLUMN v DATETIME"}, []string{"INSERT INTO t.h VALUES (5,'x')"},
		state.ClassDivergent, state.SchemaMismatch, 1677, []string{"ALTER TABLE t.h DROP COLUMN v, ADD COLUMN v VARCHAR(100)"}},
	{"account-mismatch: gone", []string{"DROP USER u1"}, []string{"GRANT SELECT ON t.* TO u1"},
		state.ClassDivergent, state.AccountMismatch, 1133, []string{"CREATE USER u1"}},
}

func TestMariaDBApplierFaults(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	// Where DDL is IDEMPOTENT, as by default, objects that exist or are gone
	// go unnoticed.
	p.replica.mustExec(t, "SET GLOBAL slave_ddl_exec_mode=STRICT")
	p.testApplierFaults(t, mariaFaults)
	p.replica.mustExec(t, "SET GLOBAL slave_ddl_exec_mode=DEFAULT")
	p.source.mustExec(t, "DROP USER u1")
	p.waitHealthy(t)
}

func TestMariaDBLockWaitIsNotDivergence(t *testing.T) {
	mariaPair(t).testLockWait(t, "slave_transaction_retries")
}

// A killed applier looks like one that was stopped.
func TestMariaDBStoppedThreads(t *testing.T) {
	mariaPair(t).testStoppedThreads(t, "SELECT MAX(ID) FROM information_schema.PROCESSLIST WHERE COMMAND='Slave_SQL'", state.ApplierStopped)
}

func TestMariaDBWrongPassword(t *testing.T) { mariaPair(t).testRefusedAccount(t, 1597, func() {}) }

func TestMariaDBUnreachableSourceIsDiagnosed(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	p.source.killProcess()
	if d := p.waitForDiagnosis(t, state.ClassTransient, state.SourceUnreachable); d.Thread != "receiver" {
		t.Errorf("%+v", d)
	}
	if src := sourceOf(t, p.replica.server); src.UUID != "server-id:1" {
		t.Errorf("%+v", src)
	}
	if obs := p.source.server.Observe(t.Context()); obs.Failure != state.FailureDown {
		t.Errorf("the source itself: %q, %s", obs.Failure, obs.Err)
	}
	if err := p.source.start(); err != nil {
		t.Fatal(err)
	}
	p.waitHealthy(t) // the receiver reconnects automatically
}

func TestMariaDBPurgedBinlogsAreDiagnosed(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	p.replica.mustExec(t, "STOP SLAVE")
	before := p.replica.queryValue(t, "SELECT @@gtid_slave_pos")
	row := fmt.Sprintf("INSERT INTO t.a VALUES (%d,'purged')", time.Now().UnixMilli())
	p.source.mustExec(t, row)
	gone := p.source.queryValue(t, "SELECT @@gtid_binlog_pos")
	p.source.mustExec(t, "FLUSH BINARY LOGS", "INSERT INTO t.a VALUES (8000,'after')", "FLUSH BINARY LOGS")
	var logs []string
	rows, err := p.source.root.Query("SHOW BINARY LOGS")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var name, size string
		if err := rows.Scan(&name, &size); err != nil {
			t.Fatal(err)
		}
		logs = append(logs, name)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	waitFor(t, "the logs to be purged", func() bool {
		p.source.mustExec(t, "PURGE BINARY LOGS TO '"+logs[len(logs)-2]+"'")
		return p.source.queryValue(t, "SELECT BINLOG_GTID_POS('"+logs[len(logs)-3]+"', 4)") == ""
	})
	if obs := p.source.server.Observe(t.Context()); obs.Purged != gone {
		t.Errorf("purged %q, wanted %q", obs.Purged, gone)
	}
	p.replica.mustExec(t, "START SLAVE")
	if d := p.waitForDiagnosis(t, state.ClassPurged, state.Purged); d.Errno != 1236 || d.Thread != "receiver" {
		t.Errorf("%+v", d)
	}
	if src := sourceOf(t, p.replica.server); src.UUID != "server-id:1" {
		t.Errorf("%+v", src)
	}
	p.replica.execUnlogged(t, row)
	p.replica.mustExec(t, "STOP SLAVE", "SET GLOBAL gtid_slave_pos="+quote.Literal(gone), "START SLAVE")
	if before == gone {
		t.Error("nothing was written")
	}
	p.waitHealthy(t)
}

func TestMariaDBMoreGTIDsThanTheSource(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	p.replica.mustExec(t, "STOP SLAVE")
	pos := p.replica.queryValue(t, "SELECT @@gtid_slave_pos")
	p.replica.mustExec(t, "SET GLOBAL gtid_slave_pos='0-1-4000000'", "START SLAVE")
	if d := p.waitForDiagnosis(t, state.ClassUnknown, state.AheadOfSource); d.Errno != 1236 {
		t.Errorf("%+v", d)
	}
	p.replica.mustExec(t, "STOP SLAVE", "SET GLOBAL gtid_slave_pos="+quote.Literal(pos), "START SLAVE")
	// In strict mode a stray write stops the applier at the next transaction.
	before := p.waitHealthy(t).Executed
	p.replica.mustExec(t, "INSERT INTO t.a VALUES (7100,'stray')")
	p.source.mustExec(t, "INSERT INTO t.a VALUES (7101,'x')")
	if d := p.waitForDiagnosis(t, state.ClassErrant, state.StoppedByErrant); d.Errno != 1950 || d.Thread != "applier" {
		t.Errorf("%+v", d)
	}
	p.removeErrantRow(t, "7100", before)
}

// removeErrantRow deletes an errant row from the replica, and resets its GTID state to the earlier set, as if the row
// had never been written.
func (p *pair) removeErrantRow(t *testing.T, id, earlierSet string) {
	t.Helper()
	g, err := parseMariaDBGTIDs(earlierSet)
	if err != nil {
		t.Fatal(err)
	}
	p.replica.mustExec(t, "STOP SLAVE", "SET sql_log_bin=0", "DELETE FROM t.a WHERE id="+id, "SET sql_log_bin=1",
		"SET @pos=@@GLOBAL.gtid_slave_pos", "RESET MASTER", "SET GLOBAL gtid_slave_pos=@pos", "SET GLOBAL gtid_binlog_state="+quote.Literal(g.BinlogState()), "START SLAVE")
	p.waitHealthy(t)
}

func TestMariaDBDuplicateServerIDIsDiagnosed(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	p.replica.mustExec(t, "STOP SLAVE", "SET GLOBAL server_id=1", "START SLAVE")
	if d := p.waitForDiagnosis(t, state.ClassConfiguration, state.Configuration); d.Errno != 1593 {
		t.Errorf("%+v", d)
	}
	p.replica.mustExec(t, "STOP SLAVE", "SET GLOBAL server_id=2", "START SLAVE")
	p.waitHealthy(t)
}

// A frozen server counts as hung, not as down.
func TestMariaDBObserveOfAFrozenServer(t *testing.T) {
	p := mariaPair(t)
	p.waitHealthy(t)
	s := openServer(t, Options{Socket: p.replica.socket, User: "resilver", Password: pw(sidecarPassword), Timeout: 300 * time.Millisecond})
	freeze(t, p.replica, func() {
		if obs := s.Observe(t.Context()); obs.Reachable || obs.Failure != state.FailureHung {
			t.Errorf("trouble %q: %s", obs.Failure, obs.Err)
		}
	})
	waitFor(t, "the thawed server to answer", func() bool { obs := s.Observe(t.Context()); return obs.Reachable })
	p.waitHealthy(t)
}
