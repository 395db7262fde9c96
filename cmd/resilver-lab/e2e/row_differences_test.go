//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestRandomRowDifferences gives one replica, both replicas or the primary random missing, changed and extra rows, and
// breaks replication at one of them. Rows that are missing or changed on only one replica get the primary's values. All
// others stay, and each replaced row is saved in a file that can be replayed. Extra rows are saved when a clone
// replaces the data, and replaying that file gives them to all nodes.
func TestRandomRowDifferences(t *testing.T) { onEngines(t, randomRowDifferences) }

func randomRowDifferences(t *testing.T, engine string) {
	set := map[string]string{"scan.every": "0s"}
	for k, v := range promptRepairSettings {
		set[k] = v
	}
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, SidecarConfig: set})
	seed := intFromEnv(t, "RESILVER_SEED", 1)
	r := &rowDifferenceLab{Cluster: c, r: rand.New(rand.NewPCG(uint64(seed), uint64(len(engine))))} //nolint:gosec // cases to try, no secret
	t.Logf("RESILVER_SEED=%d", seed)
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE DATABASE ruled"))
	for n := range 2 {
		r.round(t, n)
	}
	r.restoreLostRows(t)
	r.cloneSavesExtraRows(t)
}

// restoreLostRows replays a scan's file to restore rows that the primary has lost. Each replica that stops on them is
// repaired without a clone.
func (r *rowDifferenceLab) restoreLostRows(t *testing.T) {
	t.Helper()
	db1, replicas := r.Node(1), r.Nodes[1:]
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE ruled.lost (id INT PRIMARY KEY, at TIMESTAMP(3) NULL, name VARCHAR(20) UNIQUE, note TEXT)",
		"INSERT INTO ruled.lost VALUES (1, '2026-01-02 03:04:05.678', 'Ä', 'ein Text'), (2, NULL, NULL, ''), (3, NULL, 'c', 'x')"))
	for _, n := range replicas {
		awaitCaughtUpWith(t, n, db1)
	}
	must(t, db1.WithSession(t.Context(), func(ctx context.Context, conn *sql.Conn) error {
		_, err := conn.ExecContext(ctx, "SET sql_log_bin = 0")
		if err == nil {
			_, err = conn.ExecContext(ctx, "DELETE FROM ruled.lost WHERE id < 3")
		}
		return err
	}))
	if code, said := runResilver(t, replicas[0], "scan", "ruled.lost"); code != 1 {
		t.Fatalf("%d, %s", code, said)
	}
	is, err := replicas[0].ScanStatus(t.Context())
	must(t, err)
	at := slices.IndexFunc(is.Diffs, func(d model.TableDiff) bool { return d.Table == "lost" && d.Extra == 2 })
	if at < 0 {
		t.Fatalf("%+v", is.Diffs)
	}
	replayFile(t, db1, is.Diffs[at].File, quoted("ruled.lost"), quoted("ruled.lost"))
	want, err := db1.QueryRows(t.Context(), "SELECT * FROM ruled.lost ORDER BY id")
	if must(t, err); len(want) != 3 {
		t.Errorf("the primary has %v", want)
	}
	for _, n := range replicas {
		awaitCaughtUpWith(t, n, db1)
		runResilver(t, n, "scan", "ruled.lost") // whose code is for all tables that differ
		is, err := n.ScanStatus(t.Context())
		must(t, err)
		now, err := n.QueryRows(t.Context(), "SELECT * FROM ruled.lost ORDER BY id")
		must(t, err)
		if slices.ContainsFunc(is.Diffs, func(d model.TableDiff) bool { return d.Table == "lost" }) || !reflect.DeepEqual(now, want) {
			t.Errorf("%s: %v, want %v; %+v", n.Name, now, want, is.Diffs)
		}
		requireNoQuarantine(t, n)
	}
}

// rowDifferenceLab is a cluster with one key-value table per round.
type rowDifferenceLab struct {
	*lab.Cluster
	r     *rand.Rand
	table string
}

type valuesByKey map[int]int

func (r *rowDifferenceLab) rows(t *testing.T, n *lab.Node, table string) valuesByKey {
	t.Helper()
	all, err := n.QueryRows(t.Context(), "SELECT id, v FROM "+table)
	must(t, err)
	out := valuesByKey{}
	for _, row := range all {
		id, err := strconv.Atoi(row["id"])
		must(t, err)
		out[id], err = strconv.Atoi(row["v"])
		must(t, err)
	}
	return out
}

func (r *rowDifferenceLab) round(t *testing.T, n int) {
	t.Helper()
	db1, db2, db3 := r.Node(1), r.Node(2), r.Node(3)
	r.table = fmt.Sprintf("ruled.t%d", n)
	var values []string
	for id := 1; id <= 200; id++ {
		values = append(values, fmt.Sprintf("(%d, %d, 'text')", id, id))
	}
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE "+r.table+" (id INT PRIMARY KEY, v INT, note TEXT)", "INSERT INTO "+r.table+" VALUES "+strings.Join(values, ", ")))
	for _, n := range []*lab.Node{db2, db3} {
		awaitCaughtUpWith(t, n, db1)
	}
	r.damage(t, []*lab.Node{db1}, 4)
	r.damage(t, []*lab.Node{db2}, 12)
	r.damage(t, []*lab.Node{db3}, 6)
	r.damage(t, []*lab.Node{db2, db3}, 6)
	var broken int
	onDB3 := r.rows(t, db3, r.table)
	for id := range r.rows(t, db1, r.table) { // db2 loses it, too, and stops there alone
		if _, has := onDB3[id]; has {
			broken = id
			break
		}
	}
	must(t, withUnloggedSession(t.Context(), db2, func(ctx context.Context, conn *sql.Conn) error {
		_, err := conn.ExecContext(ctx, fmt.Sprintf("DELETE FROM %s WHERE id = %d", r.table, broken))
		return err
	}))
	was := map[*lab.Node]valuesByKey{db2: r.rows(t, db2, r.table), db3: r.rows(t, db3, r.table)}
	ended := endedRebuildCount(t, db2)
	must(t, db1.ExecSQL(t.Context(), fmt.Sprintf("UPDATE %s SET v = 7777 WHERE id = %d", r.table, broken)))
	awaitHealed(t, db2, ended+1)
	there := r.rows(t, db1, r.table)
	want := func(n, other *lab.Node) valuesByKey {
		out := valuesByKey{}
		for id := range 400 {
			is, has := was[n][id]
			at, lives := there[id]
			theirs, have := was[other][id]
			if lives && (id == broken || have && theirs == at) {
				is, has = at, true
			}
			if has {
				out[id] = is
			}
		}
		return out
	}
	r.awaitRows(t, db2, want(db2, db3)) // by itself, after its repair
	runResilver(t, db3, "scan")         // nothing else looks at it
	r.awaitRows(t, db3, want(db3, db2))
	for n, before := range was {
		delete(before, broken) // which the primary has changed for all
		r.requireSaved(t, n, before, r.rows(t, n, r.table))
	}
	if now := r.rows(t, db1, r.table); !reflect.DeepEqual(now, there) {
		t.Errorf("the primary's rows were changed: %v, were %v", now, there)
	}
}

// damage makes the same unlogged changes on each of the nodes.
func (r *rowDifferenceLab) damage(t *testing.T, nodes []*lab.Node, times int) {
	t.Helper()
	var statements []string
	for range times {
		id := 1 + r.r.IntN(200)
		switch r.r.IntN(3) {
		case 0:
			statements = append(statements, fmt.Sprintf("DELETE FROM %s WHERE id = %d", r.table, id))
		case 1:
			statements = append(statements, fmt.Sprintf("UPDATE %s SET v = %d WHERE id = %d", r.table, 5000+r.r.IntN(1000), id))
		default:
			if nodes[0] != r.Node(1) {
				statements = append(statements, fmt.Sprintf("REPLACE INTO %s VALUES (%d, %d, 'only here')", r.table, 200+id/2, 9000+r.r.IntN(900)))
			}
		}
	}
	for _, n := range nodes {
		change := func(ctx context.Context, conn *sql.Conn) error {
			for _, s := range append([]string{"SET sql_log_bin = 0"}, statements...) {
				if _, err := conn.ExecContext(ctx, s); err != nil {
					return err
				}
			}
			return nil
		}
		if n == r.Node(1) {
			must(t, n.WithSession(t.Context(), change))
		} else {
			must(t, withUnloggedSession(t.Context(), n, change))
		}
	}
}

// awaitRows waits until a node has exactly these rows.
func (r *rowDifferenceLab) awaitRows(t *testing.T, n *lab.Node, want valuesByKey) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to have the rows that it should", func(ctx context.Context) (bool, string) {
		differ := ""
		for id, now := range r.rows(t, n, r.table) {
			if v, is := want[id]; !is || v != now {
				differ += fmt.Sprintf(" %d=%d (want %d, %t)", id, now, v, is)
			}
		}
		for id := range want {
			if _, is := r.rows(t, n, r.table)[id]; !is && differ == "" {
				differ = fmt.Sprintf(" %d is missing", id)
			}
		}
		is, err := n.ScanStatus(ctx)
		return differ == "" && err == nil && !hasRepairMarker(n), fmt.Sprintf("%s:%s; %+v, %v", r.table, differ, is.Diffs, err)
	}))
}

// requireSaved checks that each row that a node has lost is in a file there, and that replaying the file restores it.
func (r *rowDifferenceLab) requireSaved(t *testing.T, n *lab.Node, before, now valuesByKey) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(stagingArea(t, n), "repairs", "2*.sql"))
	must(t, err)
	const again = "ruled.again" // without a key, so that all of them stay
	must(t, r.Node(1).ExecSQL(t.Context(), "DROP TABLE IF EXISTS "+again, "CREATE TABLE "+again+" (id INT, v INT, note TEXT)"))
	for _, f := range files {
		replayFile(t, r.Node(1), f, quoted(r.table), quoted(again))
	}
	all, err := r.Node(1).QueryRows(t.Context(), "SELECT id, v FROM "+again)
	must(t, err)
	back := map[string]bool{}
	for _, row := range all {
		back[row["id"]+" "+row["v"]] = true
	}
	went := 0
	for id, v := range before {
		if at, is := now[id]; is && at == v {
			continue
		}
		if went++; !back[fmt.Sprint(id, " ", v)] {
			t.Errorf("%s: the row %d=%d is gone, and in none of %v", n.Name, id, v, files)
		}
	}
	t.Logf("%s: %d rows went, each is in a file", n.Name, went)
}

func quoted(table string) string { return "`" + strings.ReplaceAll(table, ".", "`.`") + "`" }

// replayFile runs a file's statements for one table against another table.
func replayFile(t *testing.T, n *lab.Node, file, of, in string) {
	t.Helper()
	text, err := os.ReadFile(file)
	must(t, err)
	must(t, n.WithSession(t.Context(), func(ctx context.Context, conn *sql.Conn) error {
		for line := range strings.Lines(string(text)) {
			if strings.HasPrefix(line, "--") || !strings.HasPrefix(line, "SET ") && !strings.Contains(line, of) {
				continue
			}
			if _, err := conn.ExecContext(ctx, strings.Replace(line, of, in, 1)); err != nil {
				return fmt.Errorf("%s: %w", line, err)
			}
		}
		return nil
	}))
}

// cloneSavesExtraRows checks that a clone saves the rows that only db2 had, and that their file gives them to all
// nodes.
func (r *rowDifferenceLab) cloneSavesExtraRows(t *testing.T) {
	t.Helper()
	db1, db2 := r.Node(1), r.Node(2)
	had, there := r.rows(t, db2, r.table), r.rows(t, db1, r.table)
	ended := endedRebuildCount(t, db2)
	if code, said := runResilver(t, db2, "rebuild", "--follow"); code != 0 {
		t.Fatalf("%d, %s", code, said)
	}
	rec := awaitHealed(t, db2, ended+1)
	kept := rec.ExtraRows
	if kept == nil || kept.UnsavedReason != "" {
		t.Fatalf("history says nothing of rows that only %s had: %+v", db2.Name, kept)
	}
	t.Logf("%s", kept)
	for table := range 2 {
		name := quoted(fmt.Sprintf("ruled.t%d", table))
		replayFile(t, db1, kept.File, name, name)
	}
	for id, v := range had {
		if _, is := there[id]; !is {
			there[id] = v
		}
	}
	if now := r.rows(t, db1, r.table); !reflect.DeepEqual(now, there) {
		t.Errorf("the primary has %v, want %v", now, there)
	}
	for _, n := range r.Nodes[1:] {
		awaitCaughtUpWith(t, n, db1)
		for id, v := range had {
			if now, is := r.rows(t, n, r.table)[id]; there[id] == v && (!is || now != v) {
				t.Errorf("%s has not got %d=%d back", n.Name, id, v)
			}
		}
	}
}
