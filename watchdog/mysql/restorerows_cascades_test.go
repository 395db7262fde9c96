package mysql

import (
	"errors"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestRestoreLooksAheadIfCascadesAreLogged checks that one call restores all rows that the next transactions expect, if
// the log has the changes of foreign keys. Otherwise the rows are restored each time the applier stops.
func TestRestoreLooksAheadIfCascadesAreLogged(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY)",
		"CREATE TABLE cmp.u (id INT PRIMARY KEY, p INT, v INT, FOREIGN KEY (p) REFERENCES cmp.t (id) ON DELETE SET NULL ON UPDATE CASCADE)",
		"INSERT INTO cmp.t VALUES (1), (2), (3)", "INSERT INTO cmp.u VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)")
	p.waitHealthy(t)
	p.divergeReplica(t, "DELETE FROM cmp.u")
	p.source.mustExec(t, "UPDATE cmp.u SET v = 4 WHERE id = 1", "DELETE FROM cmp.t WHERE id = 2", "UPDATE cmp.t SET id = 33 WHERE id = 3", "UPDATE cmp.u SET v = 5")
	p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)
	first, err := replica.RestoreRows(t.Context(), 32<<10, func(RestoredRows, string) error { return nil })
	if err := errors.Join(err, replica.StartApplier(t.Context())); err != nil {
		t.Fatal(err)
	}
	if later, _ := p.restoreUntilCaughtUp(t, replica); first.Added+later.Added != 3 || p.source.logsCascades(t) && later.Added > 0 {
		t.Errorf("at first %+v, later %+v", first, later)
	}
	p.checkSameRows(t, "cmp")
}
