package mysqlsim_test

import (
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	driver "github.com/go-sql-driver/mysql"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/mysql/rowlog"
)

func TestRowStatements(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		node := startDataNode(t, engine, 1)
		for _, step := range []struct{ text, outcome, rows string }{
			{"INSERT INTO shop.t VALUES (1, -1), (2, 1 + 1)", "2 rows", "1:-1,2:2"},
			{"INSERT INTO shop.t VALUES (3, 3), (1, 0)", "error 1062", "1:-1,2:2"},
			{"INSERT INTO shop.t VALUES (3)", "error 1136", "1:-1,2:2"},
			{"INSERT INTO shop.missing VALUES (3, 3)", "error 1146", "1:-1,2:2"},
			{"INSERT INTO t VALUES (3, 3)", "error 1046", "1:-1,2:2"},
			{"INSERT IGNORE INTO `shop`.`t` (v, `id`) VALUES (0, 1), (30, 3)", "1 rows", "1:-1,2:2,3:30"},
			{"INSERT INTO shop.t VALUES (1, 0) ON DUPLICATE KEY UPDATE v = v + 2", "2 rows", "1:1,2:2,3:30"},
			{"REPLACE INTO shop.t VALUES (3, 3), (4, 4)", "3 rows", "1:1,2:2,3:3,4:4"},
			{"UPDATE shop.t SET v = 2 WHERE id IN (1, 2, 9)", "1 rows", "1:2,2:2,3:3,4:4"},
			{"UPDATE shop.t SET id = id + 1 WHERE v > 2", "error 1062", "1:2,2:2,3:3,4:4"},
			{"UPDATE shop.t SET id = 5, v = id WHERE id = 4", "1 rows", "1:2,2:2,3:3,5:5"},
			{"DELETE FROM shop.t WHERE id = 3 AND v = 0", "0 rows", "1:2,2:2,3:3,5:5"},
			{"DELETE FROM shop.t WHERE id > 1 ORDER BY id LIMIT 2", "2 rows", "1:2,5:5"},
			{"DELETE FROM shop.t", "2 rows", ""},
		} {
			result, err := node.root.ExecContext(t.Context(), step.text)
			var outcome string
			if refusal, refused := errors.AsType[*driver.MySQLError](err); refused {
				outcome = fmt.Sprint("error ", refusal.Number)
			} else {
				node.check(err)
				outcome = printed(result.RowsAffected()) + " rows"
			}
			if rows := node.contents(); outcome != step.outcome || rows != step.rows {
				t.Fatalf("%s: %s and %s, want %s and %s", step.text, outcome, rows, step.outcome, step.rows)
			}
		}
	})
}

func TestFlashback(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		node, ctx := startDataNode(t, engine, 1), t.Context()
		s := node.product
		node.exec("INSERT INTO shop.t VALUES (1, 1), (2, 2)", "FLUSH BINARY LOGS")
		shared := node.executed()
		node.exec("INSERT INTO shop.t VALUES (3, 3)", "UPDATE shop.t SET v = 9 WHERE id = 1", "DELETE FROM shop.t WHERE id = 2")
		node.check(s.SetReadOnly(ctx, false))
		executed := node.executed()

		errant := rowlog.Position{File: filepath.Join(node.dir, "data", "binlog.000002")}
		var changes []rowlog.Change
		node.check(rowlog.Read(ctx, nil, errant, func(tx *rowlog.Transaction) (bool, error) {
			changes = append(changes, tx.Changes...)
			return true, nil
		}))
		wantPrinted(t, printed(s.UndoBlocker(ctx, []mysql.ChangedTable{{TableName: tableT}})), "")

		for _, isRetry := range []bool{false, true} {
			node.check(s.Undo(ctx, errant.File, executed, changes, isRetry))
			wantPrinted(t, node.contents()+" "+node.executed(), "1:1,2:2 "+executed)
		}
		node.check(s.ResetGTIDExecuted(ctx, executed, shared))
		wantPrinted(t, node.executed(), shared)
	})
}

func TestRestoreRowsLetsTheApplierContinue(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		primary, ctx := startDataNode(t, engine, 1), t.Context()
		primary.exec("INSERT INTO shop.t VALUES (1, 1), (2, 2)")
		replica := primary.startReplica()

		for _, test := range []struct{ drift, statement, errno, alreadyHas, counts string }{
			{"DELETE FROM shop.t WHERE id = 1", "UPDATE shop.t SET v = 5 WHERE id = 1", "1032", "false", "{0 1}"},
			{"INSERT INTO shop.t VALUES (3, 0)", "INSERT INTO shop.t VALUES (3, 3)", "1062", "false", "{1 0}"},
			{"INSERT INTO shop.t VALUES (4, 4)", "INSERT INTO shop.t VALUES (4, 4)", "1062", "true", "{1 0}"},
		} {
			replica.drift(test.drift)
			primary.exec(test.statement)
			wantPrinted(t, fmt.Sprint(replica.awaitApplierError()), test.errno)
			wantPrinted(t, printed(replica.product.AlreadyHasRows(ctx)), test.alreadyHas)
			wantPrinted(t, printed(replica.product.RepairBlocker(ctx)), "")

			restored, err := replica.product.RestoreRows(ctx, 1<<20, func(mysql.RestoredRows, string) error { return nil })
			wantPrinted(t, printed(restored.RepairCounts, err), test.counts)
			replica.check(replica.product.StartApplier(ctx))
			replica.catchUpWith(primary)
		}
	})
}

func TestChecksumsFindDriftAndRepairRemovesIt(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		primary, ctx := startDataNode(t, engine, 1), t.Context()
		for id := 1; id <= 9; id++ {
			primary.exec(fmt.Sprintf("INSERT INTO shop.t VALUES (%d, %[1]d)", id))
		}
		replica := primary.startReplica()
		replica.check(replica.product.StopReplica(ctx))
		wantPrinted(t, printed(primary.product.LastKey(ctx, tableT)), "[9]")

		replica.drift("DELETE FROM shop.t WHERE id = 1", "UPDATE shop.t SET v = 0 WHERE id = 2", "INSERT INTO shop.t VALUES (20, 0)")
		request := model.ChecksumRequest{Ranges: []model.TableRange{{TableName: tableT}}, MaxRows: 4, WithRows: true, Hash: model.HashCRC}
		sums, err := primary.product.Checksums(ctx, request)
		primary.check(err)
		wantPrinted(t, sums.Position, primary.executed())

		equalChunks := func() string {
			local, err := replica.product.ChecksumChunks(ctx, sums.Chunks)
			var equal []bool
			for i, chunk := range local {
				equal = append(equal, chunk.Equal(sums.Chunks[i]))
			}
			return printed(equal, err)
		}
		wantPrinted(t, equalChunks(), "[false true false]")

		var extra string
		replica.check(replica.product.DumpExtraRows(ctx, sums.Chunks, func(_ int, text string) error {
			extra += text
			return nil
		}))
		if !strings.Contains(extra, "(20, 0)") {
			t.Errorf("extra rows: %q", extra)
		}

		record := func(mysql.RepairCounts, string) error { return nil }
		wantPrinted(t, printed(replica.product.RepairRows(ctx, sums.Position, sums.Chunks, mysql.RemoveExtra, record)), "{2 2}")
		wantPrinted(t, equalChunks(), "[true true true]")
		wantPrinted(t, replica.contents(), primary.contents())
	})
}

func TestRowStatementsNeedPrivileges(t *testing.T) {
	forDataEngines(t, func(t *testing.T, engine mysqlsim.Engine) {
		node := startDataNode(t, engine, 1)
		node.exec("CREATE USER app@localhost", "GRANT INSERT ON shop.* TO app@localhost", "GRANT SELECT ON shop.t TO app@localhost")
		app, err := sql.Open("mysql", "app@unix("+filepath.Join(node.dir, "socket")+")/shop")
		node.check(err)
		defer app.Close()

		for text, want := range map[string]uint16{
			"INSERT INTO t VALUES (1, 1)": 0,
			"SELECT * FROM t":             0,
			"SELECT * FROM ignored":       1142,
			"DELETE FROM t":               1142,
			"BINLOG ''":                   1227,
		} {
			_, err := app.ExecContext(t.Context(), text)
			if want == 0 && err != nil || want != 0 && !errors.Is(err, &driver.MySQLError{Number: want}) {
				t.Errorf("%s: got %v, want error %d", text, err, want)
			}
		}
	})
}

func TestEventStatementsRevealLocks(t *testing.T) {
	node, ctx := startDataNode(t, mysqlsim.MariaDB, 1), t.Context()
	locks := func() string {
		backup, err := node.product.BackupState(ctx)
		node.check(err)
		lock, err := node.product.PromotionLock(ctx)
		return printed([]bool{backup.BlocksDDL, lock.Kind == model.GlobalReadLock}, err)
	}

	wantPrinted(t, locks(), "[false false]")
	node.exec("FLUSH TABLES WITH READ LOCK")
	wantPrinted(t, locks(), "[true true]")
	node.exec("UNLOCK TABLES", "BACKUP STAGE START", "BACKUP STAGE BLOCK_DDL")
	wantPrinted(t, locks(), "[true false]")
}
