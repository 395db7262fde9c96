//go:build proof

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestFormerPrimaryRejoins kills one primary after another, and each must return as a replica. Only one with errant
// transactions needs an operator, and only one whose logs the primary has purged is cloned.
func TestFormerPrimaryRejoins(t *testing.T) { onEngines(t, formerPrimaryRejoins) }

func formerPrimaryRejoins(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "repair.max_rows": "1000"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	before := identityOf(t, db1)
	must(t, db1.ExecSQL(t.Context(), sharedRowsSetup...))
	must(t, c.WaitRecordedAsPrimary(t.Context(), db1, time.Minute)) // nobody was the primary before

	// The other replica is forgotten below the dead server.
	stopLoad := failOverManually(t, c, db1, db2)
	requireRemedy(t, db3, 1, string(state.RemedyRepoint))
	bootHost(t, db1)
	requireRemedy(t, db1, 1, string(state.RemedyRepoint))
	before.requireUntouched(t, db1)
	stopLoad()
	requireEqualDataAndGTIDs(t, c)

	stopLoad = failOverManually(t, c, db2, db3, db1)
	bootHost(t, db2)
	requireRemedy(t, db2, 1, string(state.RemedyRepoint))
	stopLoad()
	requireEqualDataAndGTIDs(t, c)

	rejoinWithErrantRows(t, c, 2, db3, db2, db1)

	stopLoad = failOverManually(t, c, db2, db1, db3)
	must(t, db1.ExecSQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('not on db2')", "FLUSH BINARY LOGS"))
	must(t, db1.PurgeLogs(t.Context(), time.Minute))
	bootHost(t, db2)
	awaitRebuildEnd(t, db2, 2, 6*time.Minute)
	stopLoad() // on a busy machine, db2 may not catch up while clients write
	r := awaitHealedUnattended(t, db2, 1)[0]
	if r.Bytes == 0 || r.Trigger != state.TriggerAuto {
		t.Errorf("%d bytes were copied by %s, %s: want a copy by itself", r.Bytes, r.Method, r.Trigger)
	}
	requireEqualDataAndGTIDs(t, c)
}

// TestEncryptedFormerPrimaryRejoins archives and rolls back errant transactions from encrypted binary logs.
func TestEncryptedFormerPrimaryRejoins(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWith(t, lab.Options{Engine: engine, Encrypted: true, SidecarConfig: map[string]string{"repair.max_rows": "1000"}})
		must(t, c.Node(1).ExecSQL(t.Context(), sharedRowsSetup...))
		must(t, c.WaitRecordedAsPrimary(t.Context(), c.Node(1), time.Minute))
		rejoinWithErrantRows(t, c, 1, c.Node(1), c.Node(2), c.Node(3))
	})
}

// failOverManually kills a primary that has no errant transactions, promotes another node with SQL statements, and
// writes to it.
func failOverManually(t *testing.T, c *lab.Cluster, old, next *lab.Node, others ...*lab.Node) (stopLoad func()) {
	t.Helper()
	for _, n := range c.Nodes {
		if n != old {
			awaitCaughtUpWith(t, n, old)
		}
	}
	killAllPrograms(t, old)
	promoteLikeFailoverTool(t, next, others...)
	t.Logf("%s is dead, and %s the primary", old.Name, next.Name)
	return startLoad(t, c)
}

// bootHost starts a node's programs again.
func bootHost(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, errors.Join(n.StartServer(t.Context()), n.StartSidecar()))
	t.Logf("%s is back", n.Name)
}

// requireRemedy checks that the node's k-th remedy used this method and succeeded.
func requireRemedy(t *testing.T, n *lab.Node, k int, method string) model.Record {
	t.Helper()
	r := awaitRebuildEnd(t, n, k, time.Minute)
	if r.Method != method || r.Outcome != model.Healed {
		t.Fatalf("%s: %s by %s for %s, want %s: %s", n.Name, r.Outcome, r.Method, r.Cause.Reason, method, r.Error)
	}
	t.Logf("%s: %s for %s, %.1f s", n.Name, r.Method, r.Cause.Reason, r.Ended.Sub(r.Cause.Since.Time).Seconds())
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	awaitHealthyStatus(t, n)
	return r
}

// requireEqualDataAndGTIDs checks that all nodes have the same data and GTIDs.
func requireEqualDataAndGTIDs(t *testing.T, c *lab.Cluster) {
	t.Helper()
	requireEqualData(t, c)
	primary, err := c.Primary(t.Context())
	must(t, err)
	want, err := primary.ExecutedGTIDs(t.Context())
	must(t, err)
	for _, n := range c.Nodes {
		has, err := n.ExecutedGTIDs(t.Context())
		if must(t, err); has != want {
			t.Errorf("%s has executed %s, and %s %s", n.Name, has, primary.Name, want)
		}
	}
}

// sharedRowsSetup creates the rows that the former and the new primary both change.
var sharedRowsSetup = []string{
	`CREATE TABLE lab.parents (id INT PRIMARY KEY, name VARCHAR(40) CHARACTER SET utf8mb4 UNIQUE, price DECIMAL(12,4), at DATETIME(6),
		doc JSON, body LONGBLOB, kind ENUM('a','b','c'), flags SET('x','y','z'), bits BIT(11), ratio DOUBLE, twice INT AS (id * 2) STORED)`,
	"CREATE TABLE lab.children (id INT AUTO_INCREMENT PRIMARY KEY, parent INT NOT NULL, note TEXT, FOREIGN KEY (parent) REFERENCES lab.parents (id))",
	"CREATE TABLE lab.keyless (a INT, b VARCHAR(40))",
	"INSERT INTO lab.parents (id, name, price, at, doc, body) VALUES (1, 'a', 1.5, '2001-02-03 04:05:06.789', '{\"a\": [1, null]}', x'00ff'), (2, 'b', 2, NULL, NULL, ''), (3, 'c', 3, NULL, NULL, NULL)",
	"INSERT INTO lab.children (id, parent, note) VALUES (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c')",
	"INSERT INTO lab.keyless VALUES (1, 'a'), (1, 'a'), (2, 'b'), (3, 'c')",
}

// formerPrimaryWrites reach no replica. newPrimaryWrites change the same tables, and partly the same rows.
var (
	formerPrimaryWrites = []string{
		"BEGIN",
		"INSERT INTO lab.parents (id, name, price, at, doc, body, kind, flags, bits, ratio) VALUES (10, 'eigen 🐬', -1234.5678, '2020-01-01 00:00:00.000001', '{\"k\": \"v\"}', x'0027225c', 'b', 'x,z', b'10100000001', 1e-300)",
		"INSERT INTO lab.children (parent, note) VALUES (10, 'own')",
		"COMMIT",
		"UPDATE lab.parents SET name = 'own', price = NULL, at = NOW(6), doc = '[]', body = REPEAT('x', 70000) WHERE id = 1",
		"DELETE FROM lab.children WHERE id = 2",
		"DELETE FROM lab.parents WHERE id = 2",
		"UPDATE lab.keyless SET b = 'own' WHERE a = 1 LIMIT 1",
		"INSERT INTO lab.keyless VALUES (10, 'own'), (10, 'own'), (NULL, 'own')",
		"DELETE FROM lab.keyless WHERE a = 2",
	}
	// inOnePhase is added only on MySQL. MariaDB leaves it prepared if it crashes right afterwards.
	inOnePhase       = []string{"XA START 'own'", "INSERT INTO lab.keyless VALUES (11, 'own')", "XA END 'own'", "XA COMMIT 'own' ONE PHASE"}
	newPrimaryWrites = []string{
		"UPDATE lab.parents SET name = 'new', price = 9 WHERE id = 1",
		"UPDATE lab.parents SET name = 'new too' WHERE id = 2",
		"UPDATE lab.children SET note = 'new' WHERE id IN (2, 3)",
		"INSERT INTO lab.children (parent, note) VALUES (3, 'has the same number')",
		"INSERT INTO lab.keyless VALUES (10, 'new')",
		"UPDATE lab.keyless SET b = 'new' WHERE a = 3",
	}
)

// formerPrimaryRowQueries select the rows that the former primary has changed.
var formerPrimaryRowQueries = []string{
	"SELECT * FROM lab.parents WHERE id IN (1, 2, 10) ORDER BY id",
	"SELECT * FROM lab.children WHERE id IN (2, 4) ORDER BY id",
	"SELECT * FROM lab.keyless WHERE b = 'own' ORDER BY a",
	"SELECT * FROM lab.keyless WHERE a = 2",
}

// rejoinWithErrantRows lets the former primary write rows that no other node receives. resilver reports them and waits
// for an operator. They are then archived, and the archive's command restores them. The rejoin is the k-th remedy of old.
func rejoinWithErrantRows(t *testing.T, c *lab.Cluster, k int, old, next, other *lab.Node) {
	t.Helper()
	statements, transactions := formerPrimaryWrites, 7
	if old.Engine() == lab.MySQL { // which logs what a foreign key changes
		statements, transactions = slices.Concat(formerPrimaryWrites, inOnePhase), 8
		must(t, old.ExecSQL(t.Context(), "CREATE TABLE lab.toys (id INT PRIMARY KEY, child INT, FOREIGN KEY (child) REFERENCES lab.children (id) ON DELETE CASCADE)",
			"INSERT INTO lab.toys VALUES (1, 1), (2, 2), (3, 2)"))
	}
	for _, n := range []*lab.Node{next, other} {
		awaitCaughtUpWith(t, n, old)
		must(t, n.ExecSQL(t.Context(), "STOP REPLICA"))
	}
	must(t, old.ExecSQL(t.Context(), statements...))
	want := rowsOf(t, old)
	killAllPrograms(t, old)
	promoteLikeFailoverTool(t, next, other)
	must(t, next.ExecSQL(t.Context(), newPrimaryWrites...))
	stopLoad := startLoad(t, c)
	ended := endedRebuildCount(t, next)
	bootHost(t, old)

	awaitReportedReason(t, next, old, state.FormerPrimary, "rows in lab.parents")
	awaitReportedReason(t, next, old, state.FormerPrimary, "`resilver rejoin`")
	if now := endedRebuildCount(t, next); now != ended {
		t.Errorf("%d rebuilds were begun before anybody has asked", now-ended)
	}
	requireExitCode(t, old, 0, "rejoin", "--follow")
	r := requireRemedy(t, old, k, model.MethodFlashback)
	if r.Archive == nil || r.Archive.Transactions != transactions || r.Bytes != 0 {
		t.Fatalf("%d bytes were copied, and of %d transactions archived: %+v", r.Bytes, transactions, r.Archive)
	}
	stopLoad()
	requireEqualDataAndGTIDs(t, c)

	must(t, next.ExecSQL(t.Context(), "DELETE FROM lab.children WHERE id = 4")) // it has the number of a row in the archive
	replayArchive(t, r.Archive.Path, next, 0)
	if has := rowsOf(t, next); has != want {
		t.Errorf("replayed it is\n%s\nwant\n%s", has, want)
	}
	requireEqualDataAndGTIDs(t, c)
}

func rowsOf(t *testing.T, n *lab.Node) (out string) {
	t.Helper()
	for _, query := range formerPrimaryRowQueries {
		rows, err := n.QueryRows(t.Context(), query)
		must(t, err)
		out += fmt.Sprintln(rows)
	}
	return out
}
