//go:build proof

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// TestFilteredDonorIsRefused checks that a replica with replication filters is not cloned. It counts filtered
// transactions as executed, so the rebuilt node would silently lack their rows too.
func TestFilteredDonorIsRefused(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, db3.ExecSQL(t.Context(), "STOP REPLICA SQL_THREAD", "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('kept.%')", "START REPLICA SQL_THREAD"))
	must(t, db1.ExecSQL(t.Context(), "CREATE DATABASE kept", "CREATE TABLE kept.t (id INT PRIMARY KEY)", "INSERT INTO kept.t VALUES (1), (2), (3)"))
	must(t, db3.WaitReplicating(t.Context(), time.Minute))
	injectFault(t, c, db2, "row-missing")
	if r := awaitHealed(t, db2, 1); r.Donor != "db1" {
		t.Errorf("healed from %s, which keeps a schema out", r.Donor)
	}
	if v, err := db2.QueryValue(t.Context(), "SELECT COUNT(*) FROM kept.t"); err != nil || v != "3" {
		t.Errorf("kept.t has %s rows, want 3, %v", v, err)
	}
}

// TestCloneWithEmptiedNonInnoDBTableIsRefused creates a table that CLONE copies without rows, after all guards have
// passed. The check of the clone must refuse it. Once the table is dropped, the replica heals.
func TestCloneWithEmptiedNonInnoDBTableIsRefused(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	db1, n := c.Node(1), c.Node(2)
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE lab.old (id INT PRIMARY KEY) ENGINE=MyISAM", "INSERT INTO lab.old VALUES (1), (2), (3)"))
	must(t, c.Node(3).WaitReplicating(t.Context(), time.Minute))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, n, 1, 2*time.Minute)
	if r.Outcome != model.Failed || !strings.Contains(r.Error, "lab.old (MyISAM)") {
		t.Errorf("outcome %s: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	before.requireUntouched(t, n)
	awaitRefusal(t, n, "engines", time.Minute)
	must(t, db1.ExecSQL(t.Context(), "DROP TABLE lab.old"))
	awaitHealed(t, n, 2)
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}
