//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// firstForeignWrite is the first of the write numbers that the primary never uses.
const firstForeignWrite = 1 << 60

// diverge changes some tables only on a replica, and then lets the primary write to a row that is missing there in
// each. It returns the number of tables.
func (w *randomWriter) diverge(t *testing.T, n *lab.Node, r *rand.Rand) int {
	t.Helper()
	some := r.Perm(len(w.tables))[:1+r.IntN(len(w.tables))]
	lost := map[*randomTable]uint64{}
	must(t, withUnloggedSession(t.Context(), n, func(ctx context.Context, conn *sql.Conn) error {
		for _, i := range some {
			table := w.tables[i]
			for range r.IntN(40) {
				for _, statement := range table.damage(r) {
					_, _ = conn.ExecContext(ctx, statement) // the applier may hold the row
				}
			}
			var err error
			if lost[table], err = deleteOneWrite(ctx, conn, table); err != nil {
				return err
			}
		}
		return nil
	}))
	for _, i := range some {
		table := w.tables[i]
		must(t, w.touch(t.Context(), table, lost[table]))
	}
	for _, i := range some {
		if r.IntN(2) == 0 {
			continue
		}
		how := w.tables[i].moveRows(r)
		must(t, w.primary.ExecSQL(t.Context(), append([]string{lenientSession}, how...)...))
		if len(how) > 1 {
			old := *w.tables[i]
			old.name = old.siblingName("old")
			w.siblings = append(w.siblings, &old)
		}
	}
	return len(some)
}

// withUnloggedSession calls f with a writable session on a replica, without binary logging.
func withUnloggedSession(ctx context.Context, n *lab.Node, f func(context.Context, *sql.Conn) error) error {
	return n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
		statements := []string{lenientSession, "SET SESSION sql_log_bin = 0, innodb_lock_wait_timeout = 2"}
		if n.Engine() == lab.MySQL {
			statements = append(statements, "SET GLOBAL super_read_only = 0")
			defer func() {
				_, again := conn.ExecContext(context.WithoutCancel(ctx), "SET GLOBAL super_read_only = 1")
				err = errors.Join(err, again)
			}()
		}
		for _, s := range statements {
			if _, err := conn.ExecContext(ctx, s); err != nil {
				return err
			}
		}
		return f(ctx, conn)
	})
}

// deleteOneWrite deletes the rows of one of the primary's writes, and returns its number.
func deleteOneWrite(ctx context.Context, conn *sql.Conn, t *randomTable) (write uint64, err error) {
	for range 100 {
		err = conn.QueryRowContext(ctx, fmt.Sprintf("SELECT w FROM %s WHERE w < %d ORDER BY RAND() LIMIT 1", t.name, uint64(firstForeignWrite))).Scan(&write)
		if err != nil {
			continue
		}
		var res sql.Result
		if res, err = conn.ExecContext(ctx, fmt.Sprintf("DELETE FROM %s WHERE w = %d", t.name, write)); err != nil {
			continue
		}
		if rows, err := res.RowsAffected(); err != nil || rows > 0 {
			return write, err
		}
	}
	return 0, fmt.Errorf("no row of %s could be removed: %w", t.name, err)
}

// touch updates the rows of an earlier write that have not been changed since.
func (w *randomWriter) touch(ctx context.Context, t *randomTable, write uint64) error {
	return w.primary.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
		for range 20 { // the writer may hold them
			if err = w.commit(ctx, conn, []*randomTable{t}, func(t *randomTable, n uint64) string {
				return fmt.Sprintf("UPDATE %s SET w = %d WHERE w = %d", t.name, n, write)
			}); err == nil {
				return nil
			}
		}
		return err
	})
}

// repairedRowPattern captures a repaired row's write number, which follows the generated key if there is one.
var repairedRowPattern = regexp.MustCompile("(?m)^-- now: REPLACE INTO (`.*?`\\.`.*?`) \\((?:`w`, .*?\\) VALUES \\(|`my_row_id`, .*?\\) VALUES \\([0-9]+, )([0-9]+),")

// checkRebuilds requires that all rebuilds healed and wrote only the primary's rows, and returns their methods.
func (w *randomWriter) checkRebuilds(t *testing.T, all []model.Record) (how []string) {
	t.Helper()
	for _, r := range all {
		if r.Outcome != model.Healed && r.Trigger != state.TriggerScan { // in whose way a row may be
			t.Errorf("%s %s by %s: %s", r.Node, r.Outcome, r.Method, r.Error)
		}
		p := r.Repaired
		switch {
		case p == nil:
			how = append(how, "copied at once")
			continue
		case r.Method == "repair":
			how = append(how, "repaired")
		case p.FallbackReason != "":
			how = append(how, "copied: "+p.FallbackReason)
			for _, table := range w.tables {
				t.Log(table.create)
			}
		default:
			t.Errorf("copied by %s for no reason: %s", r.Method, p)
		}
		t.Logf("%s for %s: %s", r.Node, r.Cause.Reason, p)
		if p.File == "" {
			continue
		}
		kept, err := os.ReadFile(p.File)
		must(t, err)
		found := repairedRowPattern.FindAllStringSubmatch(string(kept), -1)
		if marked := strings.Count(string(kept), "\n-- now: ") + strings.Count(string(kept[:min(8, len(kept))]), "-- now: "); len(found) != marked {
			t.Errorf("%s: %d rows are kept, %d can be read", p.File, marked, len(found))
		}
		for _, m := range found {
			if n, err := strconv.ParseUint(m[2], 10, 64); err != nil || !w.hasWritten(m[1], n) {
				t.Errorf("a row was written that the primary never had: %s, write %s, %v", m[1], m[2], err)
			}
		}
	}
	return how
}

func (w *randomWriter) hasWritten(table string, write uint64) bool {
	table = strings.ReplaceAll(table, " old`", "`")
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.wrote[table][write]
}

// requireStrictAndReadOnly checks that the replica applies in strict mode, is read-only, and has no repair marker.
func requireStrictAndReadOnly(t *testing.T, n *lab.Node) {
	t.Helper()
	name := map[string]string{lab.MySQL: "replica_exec_mode", lab.MariaDB: "slave_exec_mode"}[n.Engine()]
	if mode, err := n.QueryValue(t.Context(), "SELECT @@GLOBAL."+name); err != nil || mode != "STRICT" {
		t.Errorf("%s: %s is %s, %v", n.Name, name, mode, err)
	}
	requireAccessSettings(t, n, replicaAccessSettings)
	if hasRepairMarker(n) {
		t.Errorf("%s: the note of a repair is there", n.Name)
	}
}

// logDifferences logs the rows that differ between the primary and a node, and returns their number.
func (w *randomWriter) logDifferences(t *testing.T, n *lab.Node, table *randomTable) int {
	t.Helper()
	rows := func(of *lab.Node) map[string]bool {
		all, err := of.QueryRows(t.Context(), table.selectExact())
		must(t, err)
		out := map[string]bool{}
		for _, r := range all {
			out[fmt.Sprintf("%q", r)] = true
		}
		return out
	}
	there, here := rows(w.primary), rows(n)
	var only []string
	for row := range there {
		if !here[row] {
			only = append(only, "primary: "+row)
		}
	}
	for row := range here {
		if !there[row] {
			only = append(only, n.Name+": "+row)
		}
	}
	slices.SortFunc(only, func(a, b string) int { return strings.Compare(a[strings.Index(a, ": "):], b[strings.Index(b, ": "):]) })
	if len(only) > 0 {
		t.Logf("%d rows differ in %s\n%.3000s", len(only), table.create, strings.Join(only, "\n"))
	}
	return len(only)
}
