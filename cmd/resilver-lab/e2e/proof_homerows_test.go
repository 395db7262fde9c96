//go:build proof

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// rowsOfBoth are what an old primary and the new one change, each for itself.
var rowsOfBoth = []string{
	`CREATE TABLE lab.parents (id INT PRIMARY KEY, name VARCHAR(40) CHARACTER SET utf8mb4 UNIQUE, price DECIMAL(12,4), at DATETIME(6),
		doc JSON, body LONGBLOB, kind ENUM('a','b','c'), flags SET('x','y','z'), bits BIT(11), ratio DOUBLE, twice INT AS (id * 2) STORED)`,
	"CREATE TABLE lab.children (id INT AUTO_INCREMENT PRIMARY KEY, parent INT NOT NULL, note TEXT, FOREIGN KEY (parent) REFERENCES lab.parents (id))",
	"CREATE TABLE lab.keyless (a INT, b VARCHAR(40))",
	"INSERT INTO lab.parents (id, name, price, at, doc, body) VALUES (1, 'a', 1.5, '2001-02-03 04:05:06.789', '{\"a\": [1, null]}', x'00ff'), (2, 'b', 2, NULL, NULL, ''), (3, 'c', 3, NULL, NULL, NULL)",
	"INSERT INTO lab.children (id, parent, note) VALUES (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c')",
	"INSERT INTO lab.keyless VALUES (1, 'a'), (1, 'a'), (2, 'b'), (3, 'c')",
}

// byOld are the transactions that the old primary makes while nobody replicates from it; byNew
// are on rows of the same tables, some of them the same rows.
var (
	byOld = []string{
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
	// inOnePhase is one more, on MySQL: MariaDB leaves it prepared where it dies right behind it.
	inOnePhase = []string{"XA START 'own'", "INSERT INTO lab.keyless VALUES (11, 'own')", "XA END 'own'", "XA COMMIT 'own' ONE PHASE"}
	byNew      = []string{
		"UPDATE lab.parents SET name = 'new', price = 9 WHERE id = 1",
		"UPDATE lab.parents SET name = 'new too' WHERE id = 2",
		"UPDATE lab.children SET note = 'new' WHERE id IN (2, 3)",
		"INSERT INTO lab.children (parent, note) VALUES (3, 'has the same number')",
		"INSERT INTO lab.keyless VALUES (10, 'new')",
		"UPDATE lab.keyless SET b = 'new' WHERE a = 3",
	}
)

// ofOld are queries for the rows that the old primary has changed.
var ofOld = []string{
	"SELECT * FROM lab.parents WHERE id IN (1, 2, 10) ORDER BY id",
	"SELECT * FROM lab.children WHERE id IN (2, 4) ORDER BY id",
	"SELECT * FROM lab.keyless WHERE b = 'own' ORDER BY a",
	"SELECT * FROM lab.keyless WHERE a = 2",
}

// withRowsOfItsOwn: the old primary has written what no other node got. It is named, and waits
// for an operator's word. Its rows are in the archive, and come back by the archive's command.
func withRowsOfItsOwn(t *testing.T, c *lab.Cluster, old, next, other *lab.Node) {
	t.Helper()
	statements, transactions := byOld, 7
	if old.Engine() == lab.MySQL { // which logs what a foreign key changes
		statements, transactions = slices.Concat(byOld, inOnePhase), 8
		must(t, old.SQL(t.Context(), "CREATE TABLE lab.toys (id INT PRIMARY KEY, child INT, FOREIGN KEY (child) REFERENCES lab.children (id) ON DELETE CASCADE)",
			"INSERT INTO lab.toys VALUES (1, 1), (2, 2), (3, 2)"))
	}
	for _, n := range []*lab.Node{next, other} {
		follows(t, n, old)
		must(t, n.SQL(t.Context(), "STOP REPLICA"))
	}
	must(t, old.SQL(t.Context(), statements...))
	want := rowsOf(t, old)
	hostDies(t, old)
	takeOver(t, next, other)
	must(t, next.SQL(t.Context(), byNew...))
	stopLoad := underLoad(t, c)
	ended := rebuilds(t, next)
	comesBack(t, old)

	says(t, next, old, state.FormerPrimary, "rows in lab.parents")
	says(t, next, old, state.FormerPrimary, "`resilver rejoin`")
	if now := rebuilds(t, next); now != ended {
		t.Errorf("%d rebuilds were begun before anybody has asked", now-ended)
	}
	cli(t, old, 0, "rejoin", "--follow")
	r := by(t, old, 2, model.MethodFlashback)
	if r.Archive == nil || r.Archive.Transactions != transactions || r.Bytes != 0 {
		t.Fatalf("%d bytes were copied, and of %d transactions archived: %+v", r.Bytes, transactions, r.Archive)
	}
	stopLoad()
	alike(t, c)

	must(t, next.SQL(t.Context(), "DELETE FROM lab.children WHERE id = 4")) // it has the number of a row in the archive
	replay(t, r.Archive.Path, next, 0)
	if has := rowsOf(t, next); has != want {
		t.Errorf("replayed it is\n%s\nwant\n%s", has, want)
	}
	alike(t, c)
}

func rowsOf(t *testing.T, n *lab.Node) (out string) {
	t.Helper()
	for _, query := range ofOld {
		rows, err := n.Rows(t.Context(), query)
		must(t, err)
		out += fmt.Sprintln(rows)
	}
	return out
}
