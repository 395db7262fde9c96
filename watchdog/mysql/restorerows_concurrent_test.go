package mysql

import (
	"errors"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestRestoreStopsLookingAheadAtTaggedGTID checks that the rows of a later transaction with a tagged GTID are not
// removed as conflicts. It is unknown whether such a transaction has been applied.
func TestRestoreStopsLookingAheadAtTaggedGTID(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	if !p.source.supportsGTIDTags() {
		t.Skip("this series has no tags")
	}
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.t VALUES (1, 1), (2, 2)")
	p.waitHealthy(t)
	p.divergeReplica(t, "DELETE FROM cmp.t WHERE id = 1")
	const insert = "INSERT INTO cmp.t VALUES (50, 50)"
	p.source.mustExec(t, "UPDATE cmp.t SET v = 9 WHERE id = 1", "SET gtid_next = 'AUTOMATIC:abc'", insert, "SET gtid_next = 'AUTOMATIC'")
	p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)
	p.replica.mustExec(t, "SET SESSION sql_log_bin = 1", "SET GLOBAL super_read_only = OFF", "SET gtid_next = '"+p.source.queryValue(t, "SELECT @@GLOBAL.server_uuid")+":abc:1'",
		"BEGIN", insert, "COMMIT", "SET gtid_next = 'AUTOMATIC'", "SET GLOBAL super_read_only = ON") // as a faster worker would
	if done, kept := p.restoreUntilCaughtUp(t, replica); done != (RepairCounts{Added: 1}) {
		t.Errorf("%+v\n%s", done, kept)
	}
	p.checkSameRows(t, "cmp")
}

// TestRestoreRefusesPromotedServer checks that nothing is written on a server that has been promoted meanwhile, and
// that its old source's transactions are not applied.
func TestRestoreRefusesPromotedServer(t *testing.T) {
	testtier.Integration(t)
	testRestoreRefusesPromotedServer(t, &lab.pair)
}

func TestMariaDBRestoreRefusesPromotedServer(t *testing.T) {
	testRestoreRefusesPromotedServer(t, mariaPair(t))
}

func testRestoreRefusesPromotedServer(t *testing.T, p *pair) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "INSERT INTO cmp.t VALUES (1, 1)")
	p.waitHealthy(t)
	p.divergeReplica(t, "DELETE FROM cmp.t")
	p.source.mustExec(t, "UPDATE cmp.t SET v = 2")
	p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)
	p.replica.mustExec(t, "SET GLOBAL read_only = OFF")
	if _, err := replica.RestoreRows(t.Context(), 0, func(RestoredRows, string) error { return nil }); !errors.Is(err, errPromoted) {
		t.Errorf("rows are written: %v", err)
	}
	if err := replica.StartApplier(t.Context()); !errors.Is(err, errPromoted) {
		t.Errorf("it replicates: %v", err)
	}
	p.replica.mustExec(t, "SET GLOBAL read_only = ON")
	if !p.replica.isMariaDB {
		p.replica.mustExec(t, "SET GLOBAL super_read_only = ON")
	}
	p.restoreUntilCaughtUp(t, replica)
	p.checkSameRows(t, "cmp")
}
