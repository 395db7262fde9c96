//go:build proof

package e2e

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/workload"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
)

// largeText makes a statement larger than what the log's readers keep in memory.
var largeText = strings.Repeat("x", 1<<20+1000)

// misleadingDDL returns statements of one transaction each, which look like the start or the end of a longer one.
func misleadingDDL() []string {
	return []string{
		"CREATE PROCEDURE odd.starts() START TRANSACTION",
		"CREATE PROCEDURE odd.commits() COMMIT",
		"CREATE PROCEDURE odd.rolls_back() ROLLBACK",
		"CREATE PROCEDURE odd.xa_starts() XA START 'x'",
		"CREATE PROCEDURE odd.xa_commits() XA COMMIT 'x'",
		"CREATE EVENT odd.starts ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO START TRANSACTION",
		"CREATE TABLE odd.commented (id INT PRIMARY KEY) -- START TRANSACTION",
		"/* BEGIN */ CREATE TABLE odd.`BEGIN` (`COMMIT` INT PRIMARY KEY) # BEGIN",
		"CREATE TRIGGER odd.named BEFORE INSERT ON odd.commented FOR EACH ROW SET @a = @COMMIT",
		"CREATE TABLE odd.large (id INT PRIMARY KEY /* " + largeText + " */)",
		"CREATE PROCEDURE odd.large() SELECT LENGTH('" + largeText + "')",
	}
}

// unusualStatements returns the statements of one session.
func unusualStatements(engine string) []string {
	statements := append([]string{"DROP DATABASE IF EXISTS odd", "CREATE DATABASE odd"}, misleadingDDL()...)
	insertLarge := "INSERT INTO odd.t VALUES ('" + largeText + "')"
	statements = append(statements,
		"CREATE TABLE odd.t (v LONGTEXT)", "CREATE TABLE odd.plain (v LONGTEXT) ENGINE=MyISAM",
		insertLarge, "BEGIN", insertLarge, "INSERT INTO odd.t VALUES ('COMMIT')", insertLarge, "COMMIT",
		"INSERT INTO odd.plain VALUES ('"+largeText+"')",
		"SET @v = 'BEGIN'", "INSERT INTO odd.t VALUES (CONCAT(@v, RAND(), LAST_INSERT_ID()))",
		"CREATE TABLE odd.copied SELECT * FROM odd.t", "CREATE TABLE odd.none SELECT * FROM odd.t WHERE FALSE",
		"CREATE TABLE odd.large_copy (w ENUM('a') /* "+largeText+" */) SELECT 1 AS id",
		"BEGIN", "INSERT INTO odd.t VALUES (1)", "SAVEPOINT `COMMIT`", "INSERT INTO odd.t VALUES (2)", "ROLLBACK TO `COMMIT`", "COMMIT",
		"XA START 'a'", insertLarge, "XA END 'a'", "XA PREPARE 'a'", "XA COMMIT 'a'",
		"XA START 'b'", "INSERT INTO odd.t VALUES (3)", "XA END 'b'", "XA PREPARE 'b'", "XA ROLLBACK 'b'",
		"XA START 'c'", "INSERT INTO odd.t VALUES (4)", "XA END 'c'", "XA COMMIT 'c' ONE PHASE",
		"UPDATE odd.t SET v = 1 WHERE FALSE", "CREATE TEMPORARY TABLE odd.scratch (id INT)", "DROP TEMPORARY TABLE odd.scratch",
		"FLUSH BINARY LOGS")
	if engine == lab.MariaDB {
		return append(statements,
			"BEGIN", "INSERT INTO odd.t VALUES (5)", "SAVEPOINT s", "INSERT INTO odd.plain VALUES (6)", "ROLLBACK TO s", "ROLLBACK",
			"BEGIN NOT ATOMIC INSERT INTO odd.t VALUES (7); COMMIT; END",
			"CREATE OR REPLACE TABLE odd.copied SELECT * FROM odd.plain",
			"SET binlog_alter_two_phase = ON", "ALTER TABLE odd.t ADD w INT", "SET binlog_alter_two_phase = OFF")
	}
	return statements
}

// TestTransactionBoundaries checks that the readers of the binary log find each GTID of the server once, with all its
// events.
func TestTransactionBoundaries(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) { transactionBoundaries(t, engine, "") })
	t.Run("mariadb-11.8", func(t *testing.T) { transactionBoundaries(t, lab.MariaDB, "11.8") })
}

func transactionBoundaries(t *testing.T, engine, series string) {
	c, err := lab.Up(t.Context(), lab.Options{Engine: engine, Series: series, Nodes: 1, Dir: newBoundariesDir(t), Out: logWriter{t},
		MysqldOptions: []string{"sync_binlog=0", "innodb_flush_log_at_trx_commit=0"}})
	must(t, err)
	t.Cleanup(func() { must(t, c.Down(context.WithoutCancel(t.Context()))) })
	n := c.Node(1)
	must(t, n.ResetLogs(t.Context()))

	for i, mode := range []struct{ format, compress string }{{"ROW", "OFF"}, {"STATEMENT", "OFF"}, {"ROW", "ON"}, {"MIXED", "ON"}} {
		compression := map[string]string{lab.MySQL: "binlog_transaction_compression", lab.MariaDB: "log_bin_compress_min_len = 10, GLOBAL log_bin_compress"}[engine]
		must(t, n.ExecSQL(t.Context(), "SET GLOBAL binlog_format = "+mode.format, "SET GLOBAL "+compression+" = "+mode.compress))

		db := openAsRoot(t, n)
		statements := unusualStatements(engine)
		if engine == lab.MySQL {
			statements = append(statements, chosenGTIDStatements(c.Series(), i+1)...)
		}
		runInOneSession(t, db, statements)
		generator := workload.New(db, workload.Options{Flavor: engine, Seed: uint64(i), DDLPercent: 50}) //nolint:gosec // it is small
		for range 100 {
			must(t, generator.Step(t.Context()))
		}
	}
	checkBoundaries(t, n)
}

func newBoundariesDir(t *testing.T) string {
	dir, err := lab.NewDir("boundaries")
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// chosenGTIDStatements returns an empty MySQL transaction, and transactions with tagged GTIDs if the series has those.
func chosenGTIDStatements(series string, number int) []string {
	statements := []string{fmt.Sprintf("SET gtid_next = '3e11fa47-71ca-11e1-9e33-c80aa9429562:%d'", number), "BEGIN", "COMMIT"}
	if series != "8.0" {
		statements = append(statements, "SET gtid_next = 'AUTOMATIC:tagged'", "CREATE PROCEDURE odd.tagged() START TRANSACTION",
			"INSERT INTO odd.t VALUES (8)", "INSERT INTO odd.t VALUES ('"+largeText+"')")
	}
	return append(statements, "SET gtid_next = AUTOMATIC")
}

func runInOneSession(t *testing.T, db *sql.DB, statements []string) {
	t.Helper()
	conn, err := db.Conn(t.Context())
	must(t, err)
	defer conn.Close()
	for _, statement := range statements {
		if _, err := conn.ExecContext(t.Context(), statement); err != nil {
			t.Fatalf("%.80s: %v", statement, err)
		}
	}
}

// loggedTransaction is the place of a transaction's events.
type loggedTransaction struct {
	file       string
	start, end int64
}

// transactionsListedBy returns what lies between the GTID events that the server itself lists.
func transactionsListedBy(t *testing.T, n *lab.Node, dir string) (listed []loggedTransaction) {
	files, err := n.QueryRows(t.Context(), "SHOW BINARY LOGS")
	must(t, err)
	for _, file := range files {
		events, err := n.QueryRows(t.Context(), "SHOW BINLOG EVENTS IN '"+file["Log_name"]+"'")
		must(t, err)
		inTransaction := false
		for _, e := range append(events, map[string]string{"Pos": file["File_size"], "Event_type": "Stop"}) {
			var position int64
			_, err := fmt.Sscan(e["Pos"], &position)
			must(t, err)
			if inTransaction && position > listed[len(listed)-1].end { // the events of a compressed transaction share its position
				listed[len(listed)-1].end = position
			}

			switch e["Event_type"] {
			case "Gtid", "Gtid_tagged_log_event", "Gtid_tagged":
				listed, inTransaction = append(listed, loggedTransaction{file: filepath.Join(dir, file["Log_name"]), start: position}), true
			case "Rotate", "Stop", "Binlog_checkpoint":
				inTransaction = false
			}
		}
	}
	return listed
}

func checkBoundaries(t *testing.T, n *lab.Node) {
	basename, err := n.QueryValue(t.Context(), "SELECT @@log_bin_basename")
	must(t, err)
	logs := binlog.Logs{Datadir: filepath.Dir(basename), Basename: basename, Index: basename + ".index"}
	want := transactionsListedBy(t, n, logs.Datadir)

	var scanned []binlog.Scanned
	var gtids gtidset.Builder
	var selection binlog.Selection
	must(t, logs.Scan(t.Context(), rowlog.Position{File: want[0].file}, binlog.Visitor{
		File: func(gtidset.Set) error { return nil },
		Transaction: func(s binlog.Scanned) error {
			scanned = append(scanned, s)
			gtids.Add(s.GTID)
			selection.Add(s)
			return nil
		},
	}))
	text, err := n.ExecutedGTIDs(t.Context())
	must(t, err)
	if executed, err := gtidset.Parse(text); err != nil || !executed.Equal(gtids.Set()) {
		t.Fatalf("the scan found %s, but the server has %s", gtids.Set(), text)
	}

	found, _, err := logs.Find(t.Context(), binlog.Query{Match: func(string) bool { return true }, NoneBefore: func(string) (bool, error) { return false, nil }})
	must(t, err)
	var segment bytes.Buffer
	must(t, selection.Write(&segment))
	listed, err := binlog.List(&segment)
	must(t, err)
	var streamed []string
	must(t, rowlog.Stream(t.Context(), nil, rowlog.Position{File: want[0].file}, func(*rowlog.Transaction, []rowlog.Change) {}, func(tx *rowlog.Transaction) (bool, error) {
		streamed = append(streamed, tx.GTID)
		return true, nil
	}))
	if len(scanned) != len(want) || len(found) != len(want) || len(listed) != len(want) || len(streamed) != len(want) {
		t.Fatalf("of %d transactions, Scan has %d, Find %d, List %d and Stream %d", len(want), len(scanned), len(found), len(listed), len(streamed))
	}

	for i, w := range want {
		gtid, events := scanned[i].GTID.String(), found[i].Events[0]
		if scanned[i].End() != (rowlog.Position{File: w.file, Offset: w.end}) || events.Offset != w.start || events.Length != w.end-w.start ||
			listed[i].Bytes != events.Length || found[i].GTID != gtid || listed[i].GTID.String() != gtid || streamed[i] != gtid {
			t.Fatalf("%s is at %+v, but Scan ends at %+v, Find has %+v, List %+v and Stream %s", gtid, w, scanned[i].End(), found[i], listed[i], streamed[i])
		}
		_, err := binlog.Describe(found[i], 1)
		must(t, err)
	}
	t.Logf("%s: compared %d transactions", n.Series(), len(want))
}

func TestRestoreHasDDLThatLooksLikeTheStartOfATransaction(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		c := upWithArchive(t, lab.Options{Engine: engine}, nil)
		c.createNotes(t)
		statements := []string{"CREATE DATABASE odd"}
		for i, ddl := range misleadingDDL() {
			statements = append(statements, ddl, fmt.Sprintf("INSERT INTO shop.notes VALUES (%d, '')", i))
		}
		primary := openAsRoot(t, c.Node(1))
		runInOneSession(t, primary, statements)
		requireFirstTimeline(t, c.awaitArchived(t))

		restored, _ := restoredContents(t, c.Cluster, "--time", "latest")
		checkSameContents(t, "the restore", restored, contentsOf(t, primary))
	})
}
