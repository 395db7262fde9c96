//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestRowRepairUnderWrites checks that a diverged replica gets the primary's rows without downtime or a clone, and
// loses no row that only it had. Neither a table that cannot be cloned nor another stalled replica blocks the repair.
func TestRowRepairUnderWrites(t *testing.T) { onEngines(t, rowRepairUnderWrites) }

func rowRepairUnderWrites(t *testing.T, engine string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 5, SidecarConfig: promptRepairSettings})
	db1, n := c.Node(1), c.Node(2)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE lab.volatile (id INT PRIMARY KEY) ENGINE=MEMORY",
		"CREATE TABLE lab.people (id INT PRIMARY KEY, mail VARCHAR(40) UNIQUE, name VARCHAR(40))",
		"CREATE TABLE lab.orders (id INT PRIMARY KEY, note VARCHAR(40))",
		"INSERT INTO lab.people VALUES (1, 'a', 'a'), (2, 'b', 'b'), (3, 'c', 'c'), (4, 'd', 'd')",
		"INSERT INTO lab.orders VALUES (1, 'a'), (2, 'b'), (3, 'c')"))
	awaitCaughtUpWith(t, n, db1)

	withReadLock(t, c.Node(3), func() {
		repairSeveralTables(t, c, n)
		repairManyDuplicates(t, c, n)
	})
	awaitRepairVerified(t, n)
	repairSilentDifference(t, n)
	repairChainedUniqueValues(t, c, n)
	killSidecarDuringRepair(t, c, n)
	before.requireUntouched(t, n)
	requireNoQuarantine(t, n)
	stopLoad()
	requireEqualData(t, c)

	must(t, db1.ExecSQL(t.Context(), "DROP TABLE lab.volatile", "CREATE TABLE lab.keyless (id INT)", "INSERT INTO lab.keyless VALUES (1), (2)"))
	awaitCaughtUpWith(t, n, db1)
	ended := endedRebuildCount(t, n)
	damageReplica(t, n, "DELETE FROM lab.keyless WHERE id = 1")
	must(t, db1.ExecSQL(t.Context(), "UPDATE lab.keyless SET id = 3 WHERE id = 1"))
	r := awaitHealed(t, n, ended+1)
	requireClonedBecause(t, &r, "primary key")
	awaitRepairVerified(t, n)
	requireEqualData(t, c)
}

// repairSeveralTables lets one transaction hit missing rows, existing rows, and a duplicate in a secondary key.
func repairSeveralTables(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := endedRebuildCount(t, n)
	damageReplica(t, n, "DELETE FROM lab.people WHERE id = 1", "INSERT INTO lab.people VALUES (100, 'x', 'only here')",
		"UPDATE lab.people SET name = 'changed here' WHERE id = 4", "DELETE FROM lab.orders WHERE id = 2", "INSERT INTO lab.orders VALUES (50, 'here as well')")
	must(t, c.Node(1).ExecSQL(t.Context(), "BEGIN", "UPDATE lab.people SET name = 'a2' WHERE id = 1", "UPDATE lab.people SET mail = 'x' WHERE id = 2",
		"DELETE FROM lab.orders WHERE id = 2", "INSERT INTO lab.orders VALUES (50, 'of the primary')", "COMMIT"))
	r := awaitRepair(t, n, ended+1)
	requireSavedRows(t, &r, "'only here'", "'here as well'")
}

// repairManyDuplicates lets each of many transactions stop the replica.
func repairManyDuplicates(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := endedRebuildCount(t, n)
	const rows = 300
	var here, there []string
	for id := 1000; id < 1000+rows; id++ {
		here = append(here, fmt.Sprintf("(%d, 'twice')", id))
		there = append(there, fmt.Sprintf("INSERT INTO lab.orders VALUES (%d, 'once')", id))
	}
	must(t, n.ExecSQL(t.Context(), "STOP REPLICA")) // or the first are repaired before the last are written
	damageReplica(t, n, "INSERT INTO lab.orders VALUES "+strings.Join(here, ", "))
	must(t, c.Node(1).ExecSQL(t.Context(), there...))
	must(t, n.ExecSQL(t.Context(), "START REPLICA"))
	r := awaitRepair(t, n, ended+1)
	awaitCaughtUpWith(t, n, c.Node(1))
	if now := endedRebuildCount(t, n); r.Repaired.Removed != rows || now != ended+1 {
		t.Errorf("%d rows were removed in %d rebuilds, want %d in one", r.Repaired.Removed, now-ended, rows)
	}
}

// repairSilentDifference changes a row that no transaction touches, so that only the comparison of its table finds it.
func repairSilentDifference(t *testing.T, n *lab.Node) {
	t.Helper()
	all, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	at := slices.IndexFunc(all, func(r model.Record) bool { return r.Cause.Reason == state.RowsDiffer })
	if at < 0 {
		t.Fatalf("no rows were repaired for %s", state.RowsDiffer)
	}
	r := all[at]
	requireRepairMethod(t, &r)
	requireSavedRows(t, &r, "'changed here'")
	name, err := n.QueryValue(t.Context(), "SELECT name FROM lab.people WHERE id = 4")
	if must(t, err); name != "d" {
		t.Errorf("the row that differed has %q, want the primary's", name)
	}
}

// repairChainedUniqueValues displaces a row that cannot be restored until a third row, which no transaction touches,
// has given up its unique value.
func repairChainedUniqueValues(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := endedRebuildCount(t, n)
	damageReplica(t, n, "UPDATE lab.people SET mail = 'y' WHERE id = 3", "UPDATE lab.people SET mail = 'c' WHERE id = 4")
	must(t, c.Node(1).ExecSQL(t.Context(), "UPDATE lab.people SET mail = 'y' WHERE id = 1"))
	awaitRepair(t, n, ended+1)
	awaitRepairVerified(t, n)
}

// killSidecarDuringRepair kills the sidecar after the failed transaction's rows are repaired, and again while others
// are replaced. The next sidecar must continue each time.
func killSidecarDuringRepair(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	restartWithFailpoint(t, n, "repair.restored=kill")
	damageReplica(t, n, "DELETE FROM lab.people WHERE id = 1", "UPDATE lab.people SET name = 'changed again' WHERE id = 3")
	must(t, c.Node(1).ExecSQL(t.Context(), "UPDATE lab.people SET name = 'a3' WHERE id = 1"))
	awaitSidecarExit(t, n)
	n.SetSidecarEnv("RESILVER_FAILPOINT=repair.mending=kill")
	must(t, n.StartSidecar())
	awaitSidecarExit(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	awaitRepairVerified(t, n)
	all, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	requireRepairMethod(t, &all[0])
}

// withReadLock runs f while a read lock stalls the replica, as a backup does.
func withReadLock(t *testing.T, n *lab.Node, f func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	must(t, n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		if _, err := conn.ExecContext(ctx, "FLUSH TABLES WITH READ LOCK"); err != nil {
			return err
		}
		f()
		_, err := conn.ExecContext(ctx, "UNLOCK TABLES") // fails if the session has not held it until now
		return err
	}))
}

// damageReplica runs statements only on the replica.
func damageReplica(t *testing.T, n *lab.Node, statements ...string) {
	t.Helper()
	must(t, withUnloggedSession(t.Context(), n, func(ctx context.Context, conn *sql.Conn) error {
		for _, s := range statements {
			res, err := conn.ExecContext(ctx, s)
			if err != nil {
				return err
			}
			rows, err := res.RowsAffected()
			if err != nil {
				return err
			}
			if rows == 0 && !strings.HasPrefix(s, "CREATE ") {
				return fmt.Errorf("%s: no row was changed", s)
			}
			t.Logf("%s alone: %.80s: %d rows", n.Name, s, rows)
		}
		return nil
	}))
}

// awaitCaughtUpWith waits until a replica has applied everything that the primary has now.
func awaitCaughtUpWith(t *testing.T, n, primary *lab.Node) {
	t.Helper()
	done, err := primary.ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, n.WaitExecuted(t.Context(), done, time.Minute))
}

// endedRebuildCount returns how many rebuilds of the node have ended.
func endedRebuildCount(t *testing.T, n *lab.Node) int {
	t.Helper()
	all, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	return len(all)
}

// awaitRepair waits for the node's k-th rebuild, which must be a row repair.
func awaitRepair(t *testing.T, n *lab.Node, k int) model.Record {
	t.Helper()
	r := awaitHealed(t, n, k)
	requireRepairMethod(t, &r)
	return r
}

func requireRepairMethod(t *testing.T, r *model.Record) {
	t.Helper()
	if r.Method != model.MethodRepair || r.Repaired == nil || r.Repaired.FallbackReason != "" || r.OutageSeconds != nil && *r.OutageSeconds > 0 {
		t.Fatalf("%s by %s, away %.2f s, for %s: %s %s", r.Outcome, r.Method, outageSeconds(*r), r.Cause.Reason, r.Repaired, r.Error)
	}
	t.Logf("%s: repaired for %s in %.1f s: %s", r.Node, r.Cause.Reason, r.Ended.Sub(r.Started.Time).Seconds(), r.Repaired)
}

// requireSavedRows checks that the file named in the history contains the replaced values.
func requireSavedRows(t *testing.T, r *model.Record, values ...string) {
	t.Helper()
	kept, err := os.ReadFile(r.Repaired.File)
	must(t, err)
	for _, v := range values {
		if !strings.Contains(string(kept), v) {
			t.Errorf("%s has no %s:\n%s", r.Repaired.File, v, kept)
		}
	}
}

// awaitRepairVerified waits until all repaired tables have been compared, and their differences corrected.
func awaitRepairVerified(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+"'s tables to be the primary's", func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		if err != nil {
			return false, err.Error()
		}
		return !hasRepairMarker(n) && self.Rebuild == nil && self.Health == state.HealthHealthy && self.Reason == "", describeNode(ctx, n)
	}))
	requireStrictAndReadOnly(t, n)
}

// removeExtraRowsOnceCompared removes the rows that only the replica has, once its tables have been compared.
func removeExtraRowsOnceCompared(t *testing.T, n *lab.Node) {
	t.Helper()
	if code, said := removeExtraRows(t, n); code != 0 {
		t.Errorf("%s: scan --remove-surplus: %d, %s", n.Name, code, said)
	}
}

func removeExtraRows(t *testing.T, n *lab.Node) (code int, out string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+"'s tables to be compared", func(ctx context.Context) (bool, string) {
		return !hasRepairMarker(n), describeNode(ctx, n)
	}))
	return runResilver(t, n, "scan", "--remove-surplus")
}

func hasRepairMarker(n *lab.Node) bool {
	_, err := os.Stat(filepath.Join(n.Datadir, "resilver.repair"))
	return !os.IsNotExist(err)
}

func requireClonedBecause(t *testing.T, r *model.Record, why string) {
	t.Helper()
	if r.Method == model.MethodRepair || r.Repaired == nil || !strings.Contains(r.Repaired.FallbackReason, why) {
		t.Errorf("by %s: %s, want a copy, for %q", r.Method, r.Repaired, why)
		return
	}
	t.Logf("copied by %s in %.1f s: %s", r.Method, r.Ended.Sub(r.Started.Time).Seconds(), r.Repaired.FallbackReason)
}

// requireNoQuarantine checks that no datadir was swapped out.
func requireNoQuarantine(t *testing.T, n *lab.Node) {
	t.Helper()
	if old, err := os.ReadDir(filepath.Join(stagingArea(t, n), "old")); err == nil && len(old) > 0 {
		t.Errorf("%s: old data are kept: %v", n.Name, old)
	}
}
