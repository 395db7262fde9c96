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

// foreign begins the numbers of writes that the primary never made.
const foreign = 1 << 60

// diverge changes some tables of a replica alone, and then has the primary write to a row
// of each that is missing there. It returns how many.
func (w *writer) diverge(t *testing.T, n *lab.Node, r *rand.Rand) int {
	t.Helper()
	some := r.Perm(len(w.tables))[:1+r.IntN(len(w.tables))]
	lost := map[*randomTable]uint64{}
	must(t, behind(t.Context(), n, func(ctx context.Context, conn *sql.Conn) error {
		for _, i := range some {
			table := w.tables[i]
			for range r.IntN(40) {
				for _, statement := range table.damage(r) {
					_, _ = conn.ExecContext(ctx, statement) // the applier may hold the row
				}
			}
			var err error
			if lost[table], err = lose(ctx, conn, table); err != nil {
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
		how := w.tables[i].moved(r)
		must(t, w.primary.SQL(t.Context(), append([]string{freely}, how...)...))
		if len(how) > 1 {
			old := *w.tables[i]
			old.name = old.beside("old")
			w.moved = append(w.moved, &old)
		}
	}
	return len(some)
}

// behind gives f a session on a replica that may write, and is in no binary log.
func behind(ctx context.Context, n *lab.Node, f func(context.Context, *sql.Conn) error) error {
	return n.Session(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
		statements := []string{freely, "SET SESSION sql_log_bin = 0, innodb_lock_wait_timeout = 2"}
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

// lose removes rows of one write that the primary made, and returns its number.
func lose(ctx context.Context, conn *sql.Conn, t *randomTable) (write uint64, err error) {
	for range 100 {
		err = conn.QueryRowContext(ctx, fmt.Sprintf("SELECT w FROM %s WHERE w < %d ORDER BY RAND() LIMIT 1", t.name, uint64(foreign))).Scan(&write)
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

// touch writes to the rows of an earlier write, where the writer has not done so since.
func (w *writer) touch(ctx context.Context, t *randomTable, write uint64) error {
	return w.primary.Session(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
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

// rowWritten has the number of the write, behind a generated key where there is one.
var rowWritten = regexp.MustCompile("(?m)^-- now: REPLACE INTO (`.*?`\\.`.*?`) \\((?:`w`, .*?\\) VALUES \\(|`my_row_id`, .*?\\) VALUES \\([0-9]+, )([0-9]+),")

// judge says how rebuilds ended: all of them healed, and wrote rows of the primary's alone.
func (w *writer) judge(t *testing.T, all []model.Record) (how []string) {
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
		found := rowWritten.FindAllStringSubmatch(string(kept), -1)
		if marked := strings.Count(string(kept), "\n-- now: ") + strings.Count(string(kept[:min(8, len(kept))]), "-- now: "); len(found) != marked {
			t.Errorf("%s: %d rows are kept, %d can be read", p.File, marked, len(found))
		}
		for _, m := range found {
			if n, err := strconv.ParseUint(m[2], 10, 64); err != nil || !w.knows(m[1], n) {
				t.Errorf("a row was written that the primary never had: %s, write %s, %v", m[1], m[2], err)
			}
		}
	}
	return how
}

func (w *writer) knows(table string, write uint64) bool {
	table = strings.ReplaceAll(table, " old`", "`")
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.wrote[table][write]
}

// strict: the replica applies strictly, is as closed as ever, and its data are in no doubt.
func strict(t *testing.T, n *lab.Node) {
	t.Helper()
	name := map[string]string{lab.MySQL: "replica_exec_mode", lab.MariaDB: "slave_exec_mode"}[n.Engine()]
	if mode, err := n.Value(t.Context(), "SELECT @@GLOBAL."+name); err != nil || mode != "STRICT" {
		t.Errorf("%s: %s is %s, %v", n.Name, name, mode, err)
	}
	doors(t, n, replicaDoors)
	if inDoubt(n) {
		t.Errorf("%s: the note of a repair is there", n.Name)
	}
}

// show names rows that differ at the primary and another node, and returns their number.
func (w *writer) show(t *testing.T, n *lab.Node, table *randomTable) int {
	t.Helper()
	rows := func(of *lab.Node) map[string]bool {
		all, err := of.Rows(t.Context(), table.exactly())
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
