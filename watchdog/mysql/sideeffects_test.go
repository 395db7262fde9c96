package mysql

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// applierMode is a setting for how a replica applies row events, and whether a repair may write rows with it.
type applierMode struct {
	setting, value string
	allowsRepair   bool
}

// applierModes returns all modes that the replica's engine has.
func (p *pair) applierModes(t *testing.T) []applierMode {
	if !p.replica.isMariaDB {
		return []applierMode{{allowsRepair: true}}
	}
	t.Cleanup(func() { p.resetApplierMode(t) })
	const triggers = "slave_run_triggers_for_rbr"
	return []applierMode{{triggers, "NO", true}, {triggers, "YES", true}, {triggers, "LOGGING", true}, {triggers, "ENFORCE", false}, {"slave_exec_mode", "IDEMPOTENT", false}}
}

func (p *pair) setApplierMode(t *testing.T, how applierMode) {
	t.Helper()
	if how.setting != "" {
		p.resetApplierMode(t)
		p.replica.mustExec(t, "SET GLOBAL "+how.setting+" = "+how.value)
	}
}

func (p *pair) resetApplierMode(t *testing.T) {
	t.Helper()
	if err := execAll(p.replica.root, "SET GLOBAL slave_run_triggers_for_rbr = NO", "SET GLOBAL slave_exec_mode = STRICT"); err != nil {
		t.Error(err)
	}
}

func TestLostRowsRunNoTriggers(t *testing.T) {
	testtier.Integration(t)
	testLostRowsRunNoTriggers(t, &lab.pair)
}

func TestMariaDBLostRowsRunNoTriggers(t *testing.T) { testLostRowsRunNoTriggers(t, mariaPair(t)) }

// testLostRowsRunNoTriggers checks that restoring a row does not fire the replica's own triggers. If it would, the row
// is not restored, and the reason is reported beforehand.
func testLostRowsRunNoTriggers(t *testing.T, p *pair) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	for _, how := range p.applierModes(t) {
		p.source.mustExec(t, "DROP DATABASE cmp", "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "CREATE TABLE cmp.log (n INT AUTO_INCREMENT PRIMARY KEY)", "INSERT INTO cmp.t VALUES (1, 1)")
		p.waitHealthy(t)
		p.divergeReplica(t, "CREATE TRIGGER cmp.own AFTER INSERT ON cmp.t FOR EACH ROW INSERT INTO cmp.log VALUES (NULL)", "DELETE FROM cmp.t")
		p.source.mustExec(t, "UPDATE cmp.t SET v = 2")
		p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)
		p.setApplierMode(t, how)
		repair, err := replica.RepairBlocker(t.Context())
		undo, err2 := replica.UndoBlocker(t.Context(), []ChangedTable{{TableName: model.TableName{Schema: "cmp", Table: "t"}}})
		if err := errors.Join(err, err2); err != nil || (repair == "") != how.allowsRepair || repair != undo || !how.allowsRepair && !strings.Contains(repair, how.setting) {
			t.Errorf("%+v: %q, %q, %v", how, repair, undo, err)
		}
		if !how.allowsRepair {
			if done, err := replica.RestoreRows(t.Context(), 0, func(RestoredRows, string) error { return nil }); err == nil {
				t.Errorf("%+v: %+v", how, done)
			}
			p.resetApplierMode(t)
		}
		p.restoreUntilCaughtUp(t, replica)
		p.checkSameRows(t, "cmp")
	}
}

func TestRemovedRowsRunNoTriggers(t *testing.T) {
	testtier.Integration(t)
	testRemovedRowsRunNoTriggers(t, &lab.pair)
}

func TestMariaDBRemovedRowsRunNoTriggers(t *testing.T) { testRemovedRowsRunNoTriggers(t, mariaPair(t)) }

// testRemovedRowsRunNoTriggers checks that a conflicting row is kept if removing it would fire a trigger.
func testRemovedRowsRunNoTriggers(t *testing.T, p *pair) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT)", "CREATE TABLE cmp.log (n INT AUTO_INCREMENT PRIMARY KEY)")
	p.waitHealthy(t)
	p.divergeReplica(t, "INSERT INTO cmp.t VALUES (1, 1)", "CREATE TRIGGER cmp.own AFTER DELETE ON cmp.t FOR EACH ROW INSERT INTO cmp.log VALUES (NULL)")
	p.source.mustExec(t, "INSERT INTO cmp.t VALUES (1, 2)")
	p.waitForDiagnosis(t, state.ClassDivergent, state.DuplicateKey)
	if done, err := replica.RestoreRows(t.Context(), 0, func(RestoredRows, string) error { return nil }); err == nil || !strings.Contains(err.Error(), "trigger own") {
		t.Errorf("%+v, %v", done, err)
	}
	p.divergeReplica(t, "DROP TRIGGER cmp.own")
	p.restoreUntilCaughtUp(t, replica)
	p.checkSameRows(t, "cmp")
}

func TestWrittenRowsLeaveOthersAlone(t *testing.T) {
	testtier.Integration(t)
	testWrittenRowsLeaveOthersAlone(t, &lab.pair)
}

func TestMariaDBWrittenRowsLeaveOthersAlone(t *testing.T) {
	testWrittenRowsLeaveOthersAlone(t, mariaPair(t))
}

// testWrittenRowsLeaveOthersAlone checks that inserting, updating and deleting rows, with SQL or with row events,
// changes no other table through a foreign key or a trigger.
func testWrittenRowsLeaveOthersAlone(t *testing.T, p *pair) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, ts TIMESTAMP(6) DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6), v INT)",
		"CREATE TABLE cmp.goes (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES cmp.t (id) ON DELETE CASCADE ON UPDATE CASCADE)",
		"CREATE TABLE cmp.empties (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES cmp.t (id) ON DELETE SET NULL ON UPDATE SET NULL)", "CREATE TABLE cmp.log (n INT AUTO_INCREMENT PRIMARY KEY)")
	at := p.endOfLog(t)
	p.source.mustExec(t, "INSERT INTO cmp.t VALUES (1, '2026-01-01', 1)", "UPDATE cmp.t SET id = 2, ts = '2026-01-02'", "INSERT INTO cmp.t VALUES (3, '2026-01-03', 3)", "DELETE FROM cmp.t WHERE id = 3")
	p.waitHealthy(t)
	var made []rowlog.Change
	if err := rowlog.Read(t.Context(), nil, at, func(tx *rowlog.Transaction) (bool, error) { made = append(made, tx.Changes...); return true, nil }); err != nil || len(made) != 4 {
		t.Fatal(len(made), err)
	}
	format, err := rowlog.FormatDescription(t.Context(), nil, at.File)
	if err != nil {
		t.Fatal(err)
	}
	p.divergeReplica(t, "INSERT INTO cmp.goes VALUES (1, 2)", "INSERT INTO cmp.empties VALUES (1, 2)")
	has := func(when, want string) {
		t.Helper()
		if have := p.replica.queryValue(t, `SELECT CONCAT_WS(' ', (SELECT GROUP_CONCAT(id, '@', DATE(ts)) FROM cmp.t), (SELECT GROUP_CONCAT(p) FROM cmp.goes), (SELECT GROUP_CONCAT(p) FROM cmp.empties), (SELECT COUNT(*) FROM cmp.log))`); have != want {
			t.Errorf("%s: %s, want %s", when, have, want)
		}
	}
	write := func(what func(ss *session) error) error {
		return replica.withSession(t.Context(), func(ss *session) error {
			defer ss.disconnect()
			return ss.inUnloggedTransaction(t.Context(), ss.rowEventSettings(format), func(context.Context) error { return what(ss) })
		})
	}
	if err := write(func(ss *session) error { return ss.exec(t.Context(), localChunkTimeout, "remove", "DELETE FROM cmp.t") }); err != nil {
		t.Fatal(err)
	}
	has("removed by SQL", "2 2 0")
	p.divergeReplica(t, "INSERT INTO cmp.t VALUES (2, '2026-01-02', 1)")
	for _, event := range []string{"INSERT", "UPDATE", "DELETE"} {
		p.divergeReplica(t, "CREATE TRIGGER cmp.own_"+event+" AFTER "+event+" ON cmp.t FOR EACH ROW INSERT INTO cmp.log VALUES (NULL)")
	}
	for _, how := range p.applierModes(t) {
		p.setApplierMode(t, how)
		if err := write(func(ss *session) error { return ss.applyRowEvents(t.Context(), rowlog.Inverse(made)) }); (err == nil) != how.allowsRepair {
			t.Errorf("%+v: %v", how, err)
		} else if err != nil {
			has(how.value+" refused", "2@2026-01-02 2 2 0")
			continue
		}
		has(how.value+" taken back", "2 2 0")
		if err := write(func(ss *session) error { return ss.applyRowEvents(t.Context(), made) }); err != nil {
			t.Errorf("%+v: %v", how, err)
		}
		has(how.value+" made anew", "2@2026-01-02 2 2 0")
	}
}

// endOfLog returns the position at which the source will log its next transaction.
func (p *pair) endOfLog(t *testing.T) (at rowlog.Position) {
	t.Helper()
	if err := p.source.server.withSession(t.Context(), func(ss *session) error {
		r, err := ss.queryRow(t.Context(), "read the end of the log", ss.version.binlogStatusQuery())
		if err == nil {
			at = rowlog.Position{File: r.text("File"), Offset: int64(r.int("Position"))}
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	at.File = filepath.Join(filepath.Dir(p.source.queryValue(t, "SELECT @@GLOBAL.log_bin_basename")), at.File)
	return at
}

// TestMariaDBRestoreRefusesSystemVersionedTable covers a table that would keep the changes of a repair as part of its
// history.
func TestMariaDBRestoreRefusesSystemVersionedTable(t *testing.T) {
	p := mariaPair(t)
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, v INT) WITH SYSTEM VERSIONING")
	p.waitHealthy(t)
	p.divergeReplica(t, "INSERT INTO cmp.t VALUES (1, 1)")
	p.source.mustExec(t, "INSERT INTO cmp.t VALUES (1, 2)")
	p.waitForDiagnosis(t, state.ClassDivergent, state.DuplicateKey)
	if why, err := replica.RepairBlocker(t.Context()); err != nil || !strings.Contains(why, "system-versioned") {
		t.Errorf("%q, %v", why, err)
	}
	if done, err := replica.RestoreRows(t.Context(), 0, func(RestoredRows, string) error { return nil }); err == nil {
		t.Errorf("%+v", done)
	}
	p.divergeReplica(t, "DELETE FROM cmp.t")
	if err := replica.StartApplier(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.waitHealthy(t)
}
