package mysql

import (
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

func TestAlreadyHasRows(t *testing.T) {
	testtier.Integration(t)
	testAlreadyHasRows(t, &lab.pair)
}

func TestMariaDBAlreadyHasRows(t *testing.T) { testAlreadyHasRows(t, mariaPair(t)) }

// testAlreadyHasRows checks that a replica which merely has a transaction's result already is distinguished from one
// whose rows really differ.
func testAlreadyHasRows(t *testing.T, p *pair) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	const all = "(1, _utf8mb4'Ä ', 0.1, -1.5, '2026-01-02 03:04:05.678', 'ein Text', X'00FF', 'b', 'x', NULL)"
	for _, c := range []struct {
		name           string
		behind, source []string
		reason         state.ID
		want           bool
	}{
		{"the inserted row exists", []string{"INSERT INTO cmp.t VALUES " + all}, []string{"INSERT INTO cmp.t VALUES " + all}, state.DuplicateKey, true},
		{"one of two inserted rows exists", []string{"INSERT INTO cmp.t VALUES " + all}, []string{"INSERT INTO cmp.t VALUES " + all + ", (2, 'x', 1, 1, NULL, NULL, NULL, 'a', 'y', 1)"}, state.DuplicateKey, true},
		{"the existing row has a longer text", []string{"INSERT INTO cmp.t VALUES " + all, "UPDATE cmp.t SET txt = 'ein Text mehr' WHERE id = 1"}, []string{"INSERT INTO cmp.t VALUES " + all}, state.DuplicateKey, false},
		{"the existing row is equal only by collation", []string{"INSERT INTO cmp.t VALUES " + all, "UPDATE cmp.t SET name = 'a ' WHERE id = 1"}, []string{"INSERT INTO cmp.t VALUES " + all}, state.DuplicateKey, false},
		{"another row has the inserted unique value", []string{"INSERT INTO cmp.t VALUES (7, 'x', 1, 1, NULL, NULL, NULL, 'a', 'x', 1)"}, []string{"INSERT INTO cmp.t VALUES " + all}, state.DuplicateKey, false},
		{"another row has the updated unique value", []string{"INSERT INTO cmp.t VALUES (7, 'x', 1, 1, NULL, NULL, NULL, 'a', 'x', 1)"}, []string{"UPDATE cmp.t SET u = 'x' WHERE id = 9"}, state.DuplicateKey, false},
		{"the deleted row is missing", []string{"DELETE FROM cmp.t WHERE id = 9"}, []string{"DELETE FROM cmp.t WHERE id = 9"}, state.RowMissing, true},
		{"the updated row is missing", []string{"DELETE FROM cmp.t WHERE id = 9"}, []string{"UPDATE cmp.t SET f = 2 WHERE id = 9"}, state.RowMissing, false},
	} {
		p.source.mustExec(t, "DROP DATABASE cmp", "CREATE DATABASE cmp",
			"CREATE TABLE cmp.t (id INT PRIMARY KEY, name VARCHAR(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci, f FLOAT, d DECIMAL(9,2), at TIMESTAMP(3) NULL, txt TEXT, raw BLOB, e ENUM('a','b'), u VARCHAR(9) UNIQUE, n INT)",
			"INSERT INTO cmp.t VALUES (9, '9', 9, 9, NULL, NULL, NULL, 'a', '9', 9)")
		p.waitHealthy(t)
		p.divergeReplica(t, c.behind...)
		p.source.mustExec(t, c.source...)
		p.waitForDiagnosis(t, state.ClassDivergent, c.reason)
		if is, err := replica.AlreadyHasRows(t.Context()); err != nil || is != c.want {
			t.Errorf("%s: %t, %v", c.name, is, err)
		}
		p.restoreUntilCaughtUp(t, replica)
		p.checkSameRows(t, "cmp")
	}
	if p.replica.isMariaDB {
		p.source.mustExec(t, "CREATE TABLE cmp.w (id UUID PRIMARY KEY, i INET6 UNIQUE)")
		p.waitHealthy(t)
		const row = "INSERT INTO cmp.w VALUES ('123e4567-e89b-12d3-a456-426655440000', '::ffff:192.0.2.1')"
		p.divergeReplica(t, row)
		p.source.mustExec(t, row)
		p.waitForDiagnosis(t, state.ClassDivergent, state.DuplicateKey)
		if is, err := replica.AlreadyHasRows(t.Context()); err != nil || !is {
			t.Errorf("a row with an address and a uuid: %t, %v", is, err)
		}
		p.restoreUntilCaughtUp(t, replica)
	}
	if is, err := replica.AlreadyHasRows(t.Context()); err != nil || is {
		t.Errorf("nothing has failed: %t, %v", is, err)
	}
}
