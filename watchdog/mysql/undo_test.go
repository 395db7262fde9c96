package mysql

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/sys/testtier"
)

func TestUndoRestoresRowsAndGTIDs(t *testing.T) {
	testtier.Integration(t)
	startOwnMySQL(t, "undo").testUndo(t)
}

func TestMariaDBUndoRestoresRowsAndGTIDs(t *testing.T) {
	n := mariaNode(t, "undo", 8)
	if err := errors.Join(n.initMariaDBDatadir(), n.start("--log-slave-updates", "--binlog-format=ROW")); err != nil {
		t.Fatal(err)
	}
	n.testUndo(t)
}

// errantStatements are what a server executes before another one turns out to be the primary.
var errantStatements = []string{
	"INSERT INTO t.a VALUES (10, 'x', -1.2345678901234567e-10, NULL, '2026-10-25 02:30:00.125'), (11, 'y', 0.1, 'blob', '2026-10-25 03:30:00.125')",
	"UPDATE t.a SET v = 'z', d = d + 1 WHERE id = 1",
	"DELETE FROM t.a WHERE id = 2",
	"UPDATE t.a SET id = 22 WHERE id = 3",
	"REPLACE INTO t.a VALUES (4, 'replaced', 4, 'b', '2026-01-01 00:00:00')",
	"INSERT INTO t.made (id, v, x) VALUES (4, 4, 'd')", "UPDATE t.made SET v = 7, x = 'z' WHERE id = 1", "DELETE FROM t.made WHERE id > 2",
	"BEGIN", "INSERT INTO t.a VALUES (2, 'again', 2, '', '2026-01-01 00:00:00')", "UPDATE t.a SET v = UPPER(v)", "DELETE FROM t.child WHERE p = 1", "INSERT INTO t.child VALUES (9, 2)", "COMMIT",
	"UPDATE t.keyless SET v = v + 1", "DELETE FROM t.keyless WHERE v = 2 LIMIT 1", "INSERT INTO t.keyless VALUES (7), (7)",
	"XA START 'x'", "INSERT INTO t.a (id) VALUES (98)", "XA END 'x'", "XA COMMIT 'x' ONE PHASE",
	"INSERT INTO t.a (id) VALUES (99)", "DELETE FROM t.a WHERE id = 99",
}

// cascadingStatements are further errant statements, for a server that logs the changes of foreign keys.
var cascadingStatements = []string{
	"DELETE FROM t.p WHERE id = 1", "UPDATE t.p SET id = 22 WHERE id = 2", "REPLACE INTO t.p VALUES (3)", "DELETE FROM t.self WHERE id = 1",
	"BEGIN", "INSERT INTO t.p VALUES (1)", "INSERT INTO t.c VALUES (1, 1)", "UPDATE t.p SET id = 103 WHERE id = 3", "DELETE FROM t.p", "INSERT INTO t.c VALUES (2, NULL)", "COMMIT",
}

// testUndo checks that rolling back errant transactions restores the server's earlier rows and GTID set, even if it is
// repeated.
func (n *node) testUndo(t *testing.T) {
	ctx := t.Context()
	n.mustExec(t, "CREATE DATABASE t", "CREATE TABLE t.a (id INT PRIMARY KEY, v VARCHAR(40) UNIQUE, d DOUBLE, b BLOB, ts TIMESTAMP(3) NULL)", "CREATE TABLE t.child (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES t.a (id))",
		"CREATE TABLE t.keyless (v INT)",
		"CREATE TABLE t.made (id INT PRIMARY KEY, v INT, a INT AS (v + 1) VIRTUAL UNIQUE, b INT AS (v + 2) STORED, x TEXT, UNIQUE ("+map[bool]string{true: "x", false: "x(9)"}[n.isMariaDB]+"))", "INSERT INTO t.made (id, v, x) VALUES (1, 1, 'a'), (2, 2, 'b'), (3, 3, 'c')",
		"CREATE TABLE t.p (id INT PRIMARY KEY)", "CREATE TABLE t.self (id INT PRIMARY KEY, up INT, FOREIGN KEY (up) REFERENCES t.self (id) ON DELETE CASCADE)",
		"CREATE TABLE t.c (id INT PRIMARY KEY, p INT, UNIQUE (p, id), FOREIGN KEY (p) REFERENCES t.p (id) ON DELETE CASCADE ON UPDATE CASCADE)",
		"CREATE TABLE t.g (id INT PRIMARY KEY, c INT, p INT, FOREIGN KEY (c) REFERENCES t.c (id) ON DELETE SET NULL, FOREIGN KEY (p) REFERENCES t.p (id) ON DELETE SET NULL ON UPDATE CASCADE)",
		"INSERT INTO t.p VALUES (1), (2), (3), (4), (5)", "INSERT INTO t.self VALUES (1, NULL), (2, 1), (3, 2), (4, 2), (5, 5)", "INSERT INTO t.c VALUES (1, 1), (2, 1), (3, 2), (4, 5), (5, 3)", "INSERT INTO t.g VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3), (4, 4, 5)",
		"INSERT INTO t.a (id, v) VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd'), (5, NULL)", "INSERT INTO t.child VALUES (1, 1), (2, 1), (3, 5)", "INSERT INTO t.keyless VALUES (1), (1), (2)")
	rows := func() string {
		return n.queryValue(t, `SELECT CONCAT((SELECT GROUP_CONCAT(CONCAT_WS(',', id, IFNULL(v, '-'), IFNULL(d, '-'), IFNULL(HEX(b), '-'), IFNULL(ts, '-')) ORDER BY id) FROM t.a), ' ',
			(SELECT GROUP_CONCAT(CONCAT_WS(',', id, v, a, b, x) ORDER BY id) FROM t.made), ' ', (SELECT GROUP_CONCAT(id, p ORDER BY id) FROM t.child), ' ', (SELECT GROUP_CONCAT(v ORDER BY v) FROM t.keyless), ' ',
			(SELECT GROUP_CONCAT(id ORDER BY id) FROM t.p), ' ', (SELECT GROUP_CONCAT(CONCAT_WS(',', id, IFNULL(up, '-')) ORDER BY id) FROM t.self), ' ', (SELECT GROUP_CONCAT(CONCAT_WS(',', id, IFNULL(p, '-')) ORDER BY id) FROM t.c), ' ',
			(SELECT GROUP_CONCAT(CONCAT_WS(',', id, IFNULL(c, '-'), IFNULL(p, '-')) ORDER BY id) FROM t.g))`)
	}
	was, log, set := rows(), "", ""
	at := rowlog.Position{}
	if err := n.server.withSession(ctx, func(ss *session) error {
		r, err := ss.queryRow(ctx, "read the end of the log", ss.version.binlogStatusQuery())
		if err == nil {
			log, at.Offset = r.text("File"), int64(r.int("Position"))
			set, err = ss.version.executedGTIDs(ctx, ss)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	at.File = filepath.Join(filepath.Dir(n.queryValue(t, "SELECT @@GLOBAL.log_bin_basename")), log)
	n.mustExec(t, errantStatements...)
	logged := n.logsCascades(t)
	if logged {
		n.mustExec(t, cascadingStatements...)
	}
	if rows() == was {
		t.Fatal("nothing was changed")
	}
	n.mustExec(t, "SET GLOBAL read_only = ON")
	var made []rowlog.Change
	if err := rowlog.Read(t.Context(), nil, at, func(tx *rowlog.Transaction) (bool, error) {
		if tx.TruncatedReason != "" || tx.Prepared {
			t.Errorf("%s: %s", tx.GTID, tx.TruncatedReason)
		}
		for _, c := range tx.Changes {
			if c.Table().Cascades != logged {
				t.Errorf("%s: the log has what foreign keys have changed: %t", tx.GTID, c.Table().Cascades)
			}
		}
		made = append(made, tx.Changes...)
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	inLog := ChangedTable{TableName: model.TableName{Schema: "t", Table: "made"}}
	for _, c := range made {
		if c.Table().Name == inLog.Table {
			inLog.Add(c)
		}
	}
	if why, err := n.server.UndoBlocker(ctx, []ChangedTable{inLog}); why != "" || err != nil {
		t.Errorf("%+v: %s, %v", inLog, why, err)
	}
	inLog.MissingColumns = append(inLog.MissingColumns, 1)
	if why, err := n.server.UndoBlocker(ctx, []ChangedTable{inLog}); !strings.Contains(why, "binlog_row_image") || err != nil {
		t.Errorf("%+v: %s, %v", inLog, why, err)
	}
	executed, err := n.server.ExecutedGTIDs(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.server.Undo(ctx, at.File, set, made, false); !errors.Is(err, ErrWrongPosition) {
		t.Errorf("a server that has gone on is changed: %v", err)
	}
	for again := range 2 {
		some := made
		if again > 0 { // a second rollback could hit other rows of a table without a key
			if err := n.server.Undo(ctx, at.File, executed, made, true); !errors.Is(err, ErrUndoStateUnknown) {
				t.Errorf("rows that cannot be told apart are taken back again: %v", err)
			}
			some = slices.DeleteFunc(slices.Clone(made), func(c rowlog.Change) bool { return c.Table().Name == "keyless" })
		}
		if err := n.server.Undo(ctx, at.File, executed, some, again > 0); err != nil {
			t.Fatal(err)
		}
		if now := rows(); now != was {
			t.Fatalf("the rows are\n%s, they were\n%s", now, was)
		}
	}
	own, err := gtidset.Subtract(executed, set)
	if err != nil {
		t.Fatal(err)
	}
	before, err := n.server.GTIDsBeforeErrant(ctx, executed, own, at)
	if err != nil || before != set {
		t.Fatalf("before its own it had %s, %v; want %s", before, err, set)
	}
	if err := n.server.ResetGTIDExecuted(ctx, executed, before); err != nil {
		t.Fatal(err)
	}
	if now, err := n.server.ExecutedGTIDs(ctx); err != nil || now != set {
		t.Errorf("it has executed %s, %v; want %s", now, err, set)
	}
	if !n.isMariaDB {
		return
	}
	holder, err := n.root.Conn(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = holder.Close() }()
	for _, s := range []string{"XA START 'held'", "INSERT INTO t.keyless VALUES (8)", "XA END 'held'", "XA PREPARE 'held'"} {
		if _, err := holder.ExecContext(ctx, s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
	inLog.MissingColumns = nil
	if why, err := n.server.UndoBlocker(ctx, []ChangedTable{inLog}); !strings.Contains(why, "XA RECOVER") || err != nil {
		t.Errorf("a prepared transaction holds rows: %q, %v", why, err)
	}
	if _, err := holder.ExecContext(ctx, "XA ROLLBACK 'held'"); err != nil {
		t.Fatal(err)
	}
	n.mustExec(t, "SET GLOBAL read_only = OFF", "CREATE TABLE t.m (id INT PRIMARY KEY) ENGINE=MyISAM", "CREATE DATABASE o", "CREATE TABLE t.far (id INT PRIMARY KEY)",
		"CREATE TABLE o.c (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t.far (id) ON DELETE CASCADE)")
	for _, c := range []struct {
		table        string
		silent, want string // the expected reason if cascades are not logged, and if they are
	}{{"a", "", ""}, {"keyless", "", ""}, {"g", "", ""}, {"c", "foreign key", ""}, {"p", "foreign key", ""}, {"far", "foreign key", "foreign key"}, {"m", "not an InnoDB table", "not an InnoDB table"}} {
		for cascades, want := range map[bool]string{false: c.silent, true: c.want} {
			why, err := n.server.UndoBlocker(ctx, []ChangedTable{{TableName: model.TableName{Schema: "t", Table: c.table}, CascadesLogged: cascades}})
			if err != nil || (why == "") != (want == "") || !strings.Contains(why, want) {
				t.Errorf("%s, logged %t: %q, %v", c.table, cascades, why, err)
			}
		}
	}
}

// TestClosedCleanlyDetectsCrashedLog checks that a log that was open when the server died is distinguished from one
// that it has closed.
func TestClosedCleanlyDetectsCrashedLog(t *testing.T) {
	maria := mariaNode(t, "closes", 9)
	if err := errors.Join(maria.initMariaDBDatadir(), maria.start()); err != nil {
		t.Fatal(err)
	}
	for engine, n := range map[string]*node{"MySQL": startOwnMySQL(t, "closes"), "MariaDB": maria} {
		n.mustExec(t, "CREATE DATABASE t", "FLUSH BINARY LOGS", "CREATE TABLE t.a (id INT)")
		base := n.queryValue(t, "SELECT @@GLOBAL.log_bin_basename")
		n.stop()
		if err := n.start(); err != nil {
			t.Fatal(err)
		}
		n.mustExec(t, "INSERT INTO t.a VALUES (1)")
		n.killProcess()
		if err := n.start(); err != nil {
			t.Fatal(err)
		}
		logs, err := filepath.Glob(base + ".[0-9]*")
		if err != nil || len(logs) < 4 {
			t.Fatal(engine, logs, err)
		}
		for i, path := range logs {
			closed, err := rowlog.ClosedCleanly(path)
			if open := i >= len(logs)-2; err != nil || closed == open { // the log at the time of the kill, and the current one
				t.Errorf("%s, %s of %d: closed %t, %v", engine, path, len(logs), closed, err)
			}
		}
	}
}
