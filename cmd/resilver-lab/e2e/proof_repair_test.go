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

// TestRepair: a replica whose rows differ gets the primary's under steady writes, without an
// outage or a copy, and nothing is lost that only it had. Neither a table that no copy could
// take, nor another replica that stands still, is in the way.
func TestRepair(t *testing.T) { onEngines(t, repairs) }

func repairs(t *testing.T, engine string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 5, Set: repairing})
	db1, n := c.Node(1), c.Node(2)
	before := identityOf(t, n)
	stopLoad := underLoad(t, c)
	must(t, db1.SQL(t.Context(), "CREATE TABLE lab.volatile (id INT PRIMARY KEY) ENGINE=MEMORY",
		"CREATE TABLE lab.people (id INT PRIMARY KEY, mail VARCHAR(40) UNIQUE, name VARCHAR(40))",
		"CREATE TABLE lab.orders (id INT PRIMARY KEY, note VARCHAR(40))",
		"INSERT INTO lab.people VALUES (1, 'a', 'a'), (2, 'b', 'b'), (3, 'c', 'c'), (4, 'd', 'd')",
		"INSERT INTO lab.orders VALUES (1, 'a'), (2, 'b'), (3, 'c')"))
	follows(t, n, db1)

	readLocked(t, c.Node(3), func() {
		inSeveralTables(t, c, n)
		manyDuplicates(t, c, n)
	})
	proven(t, n)
	silentDifference(t, n)
	valuesInOtherRows(t, c, n)
	killedInRepair(t, c, n)
	before.untouched(t, n)
	noOldData(t, n)
	stopLoad()
	equal(t, c)

	must(t, db1.SQL(t.Context(), "DROP TABLE lab.volatile", "CREATE TABLE lab.keyless (id INT)", "INSERT INTO lab.keyless VALUES (1), (2)"))
	follows(t, n, db1)
	ended := rebuilds(t, n)
	damaged(t, n, "DELETE FROM lab.keyless WHERE id = 1")
	must(t, db1.SQL(t.Context(), "UPDATE lab.keyless SET id = 3 WHERE id = 1"))
	r := healed(t, n, ended+1)
	copiedFor(t, &r, "primary key")
	proven(t, n)
	equal(t, c)
}

// inSeveralTables: one transaction meets rows that are missing, that are there already, and
// that have a value of a secondary key.
func inSeveralTables(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := rebuilds(t, n)
	damaged(t, n, "DELETE FROM lab.people WHERE id = 1", "INSERT INTO lab.people VALUES (100, 'x', 'only here')",
		"UPDATE lab.people SET name = 'changed here' WHERE id = 4", "DELETE FROM lab.orders WHERE id = 2", "INSERT INTO lab.orders VALUES (50, 'here as well')")
	must(t, c.Node(1).SQL(t.Context(), "BEGIN", "UPDATE lab.people SET name = 'a2' WHERE id = 1", "UPDATE lab.people SET mail = 'x' WHERE id = 2",
		"DELETE FROM lab.orders WHERE id = 2", "INSERT INTO lab.orders VALUES (50, 'of the primary')", "COMMIT"))
	r := repaired(t, n, ended+1)
	keeps(t, &r, "'only here'", "'here as well'")
}

// manyDuplicates: each of many transactions would stop the replica.
func manyDuplicates(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := rebuilds(t, n)
	const rows = 300
	var here, there []string
	for id := 1000; id < 1000+rows; id++ {
		here = append(here, fmt.Sprintf("(%d, 'twice')", id))
		there = append(there, fmt.Sprintf("INSERT INTO lab.orders VALUES (%d, 'once')", id))
	}
	must(t, n.SQL(t.Context(), "STOP REPLICA")) // or the first are repaired before the last are written
	damaged(t, n, "INSERT INTO lab.orders VALUES "+strings.Join(here, ", "))
	must(t, c.Node(1).SQL(t.Context(), there...))
	must(t, n.SQL(t.Context(), "START REPLICA"))
	r := repaired(t, n, ended+1)
	follows(t, n, c.Node(1))
	if now := rebuilds(t, n); r.Repaired.Removed != rows || now != ended+1 {
		t.Errorf("%d rows were removed in %d rebuilds, want %d in one", r.Repaired.Removed, now-ended, rows)
	}
}

// silentDifference: no transaction has met the row that was changed, but the comparison of
// its table has.
func silentDifference(t *testing.T, n *lab.Node) {
	t.Helper()
	all, err := records(t.Context(), n, n.Name)
	must(t, err)
	at := slices.IndexFunc(all, func(r model.Record) bool { return r.Cause.Reason == state.RowsDiffer })
	if at < 0 {
		t.Fatalf("no rows were repaired for %s", state.RowsDiffer)
	}
	r := all[at]
	byRepair(t, &r)
	keeps(t, &r, "'changed here'")
	name, err := n.Value(t.Context(), "SELECT name FROM lab.people WHERE id = 4")
	if must(t, err); name != "d" {
		t.Errorf("the row that differed has %q, want the primary's", name)
	}
}

// valuesInOtherRows: a row that has to make room for another one cannot come back before a
// third one, of which no transaction knows, has given up its value.
func valuesInOtherRows(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ended := rebuilds(t, n)
	damaged(t, n, "UPDATE lab.people SET mail = 'y' WHERE id = 3", "UPDATE lab.people SET mail = 'c' WHERE id = 4")
	must(t, c.Node(1).SQL(t.Context(), "UPDATE lab.people SET mail = 'y' WHERE id = 1"))
	repaired(t, n, ended+1)
	proven(t, n)
}

// killedInRepair: the sidecar dies when the rows of the failed transaction are there, and
// again when others are being replaced. Each time the next one goes on.
func killedInRepair(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	restartWith(t, n, "repair.restored=kill")
	damaged(t, n, "DELETE FROM lab.people WHERE id = 1", "UPDATE lab.people SET name = 'changed again' WHERE id = 3")
	must(t, c.Node(1).SQL(t.Context(), "UPDATE lab.people SET name = 'a3' WHERE id = 1"))
	died(t, n)
	n.Env("RESILVER_FAILPOINT=repair.mending=kill")
	must(t, n.StartSidecar())
	died(t, n)
	n.Env()
	must(t, n.StartSidecar())
	proven(t, n)
	all, err := records(t.Context(), n, n.Name)
	must(t, err)
	byRepair(t, &all[0])
}

// readLocked runs f while a replica stands still, as a backup has it.
func readLocked(t *testing.T, n *lab.Node, f func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	must(t, n.Session(ctx, func(ctx context.Context, conn *sql.Conn) error {
		if _, err := conn.ExecContext(ctx, "FLUSH TABLES WITH READ LOCK"); err != nil {
			return err
		}
		f()
		_, err := conn.ExecContext(ctx, "UNLOCK TABLES") // fails if the session has not held it until now
		return err
	}))
}

// damaged runs statements on a replica alone.
func damaged(t *testing.T, n *lab.Node, statements ...string) {
	t.Helper()
	must(t, behind(t.Context(), n, func(ctx context.Context, conn *sql.Conn) error {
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

// follows waits until a replica has all that the primary has now.
func follows(t *testing.T, n, primary *lab.Node) {
	t.Helper()
	done, err := primary.Executed(t.Context())
	must(t, err)
	must(t, n.WaitExecuted(t.Context(), done, time.Minute))
}

// rebuilds is how many of a node have ended.
func rebuilds(t *testing.T, n *lab.Node) int {
	t.Helper()
	all, err := records(t.Context(), n, n.Name)
	must(t, err)
	return len(all)
}

// repaired waits for the k-th rebuild of a node, which copied nothing.
func repaired(t *testing.T, n *lab.Node, k int) model.Record {
	t.Helper()
	r := healed(t, n, k)
	byRepair(t, &r)
	return r
}

func byRepair(t *testing.T, r *model.Record) {
	t.Helper()
	if r.Method != model.MethodRepair || r.Repaired == nil || r.Repaired.FallbackReason != "" || r.OutageSeconds != nil && *r.OutageSeconds > 0 {
		t.Fatalf("%s by %s, away %.2f s, for %s: %s %s", r.Outcome, r.Method, outage(*r), r.Cause.Reason, r.Repaired, r.Error)
	}
	t.Logf("%s: repaired for %s in %.1f s: %s", r.Node, r.Cause.Reason, r.Ended.Sub(r.Started.Time).Seconds(), r.Repaired)
}

// keeps: the file that the history names has what was replaced.
func keeps(t *testing.T, r *model.Record, values ...string) {
	t.Helper()
	kept, err := os.ReadFile(r.Repaired.File)
	must(t, err)
	for _, v := range values {
		if !strings.Contains(string(kept), v) {
			t.Errorf("%s has no %s:\n%s", r.Repaired.File, v, kept)
		}
	}
}

// proven waits until the tables of all repairs were compared, and what differed is the
// primary's.
func proven(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+"'s tables to be the primary's", func(ctx context.Context) (bool, string) {
		self, err := n.Self(ctx)
		if err != nil {
			return false, err.Error()
		}
		return !inDoubt(n) && self.Rebuild == nil && self.Health == state.HealthHealthy && self.Reason == "", present(ctx, n)
	}))
	strict(t, n)
}

// withoutSurplus has the rows removed that only a replica has, once its tables were compared.
func withoutSurplus(t *testing.T, n *lab.Node) {
	t.Helper()
	if code, said := removeSurplus(t, n); code != 0 {
		t.Errorf("%s: scan --remove-surplus: %d, %s", n.Name, code, said)
	}
}

func removeSurplus(t *testing.T, n *lab.Node) (code int, out string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+"'s tables to be compared", func(ctx context.Context) (bool, string) {
		return !inDoubt(n), present(ctx, n)
	}))
	return resilver(t, n, "scan", "--remove-surplus")
}

// inDoubt: its datadir has the note of a repair.
func inDoubt(n *lab.Node) bool {
	_, err := os.Stat(filepath.Join(n.Datadir, "resilver.repair"))
	return !os.IsNotExist(err)
}

func copiedFor(t *testing.T, r *model.Record, why string) {
	t.Helper()
	if r.Method == model.MethodRepair || r.Repaired == nil || !strings.Contains(r.Repaired.FallbackReason, why) {
		t.Errorf("by %s: %s, want a copy, for %q", r.Method, r.Repaired, why)
		return
	}
	t.Logf("copied by %s in %.1f s: %s", r.Method, r.Ended.Sub(r.Started.Time).Seconds(), r.Repaired.FallbackReason)
}

// noOldData: no datadir was exchanged for another.
func noOldData(t *testing.T, n *lab.Node) {
	t.Helper()
	if old, err := os.ReadDir(filepath.Join(areaOf(t, n), "old")); err == nil && len(old) > 0 {
		t.Errorf("%s: old data are kept: %v", n.Name, old)
	}
}
