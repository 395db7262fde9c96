//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestScan checks that scans find and repair differing rows that no transaction touches, during writes, DDL and a
// change of primary. No other row may be reported. `make divergence` runs it for minutes.
func TestScan(t *testing.T) { onEngines(t, scans) }

func scans(t *testing.T, engine string) {
	minutes, seed := intFromEnv(t, "RESILVER_DIVERGENCE_MINUTES", 0), intFromEnv(t, "RESILVER_SEED", 1)
	c := upWith(t, lab.Options{Engine: engine, DataMB: 2, SidecarConfig: map[string]string{
		"scan.every": "10s", "repair.max_rows": "20000", "policy.broken_for": "10m", "policy.systemic_window": "20m", "policy.errant_confirm": "500ms"}})
	s := &scanLab{Cluster: c}
	alarms := s.watchFalseReports(t)
	end := time.Now().Add(time.Duration(minutes) * time.Minute)
	for n := 0; !t.Failed() && (n < 2 || time.Now().Before(end)); n++ {
		s.runRound(t, seed+n)
		must(t, c.PromoteWithSQL(t.Context(), c.Node(2+n%2)))
		must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	}
	s.checkSharedDifferenceIsLeft(t)
	s.checkExcludedTableIsLeft(t)
	s.checkKilledSidecarResumesApplier(t)
	alarms()
}

// checkSharedDifferenceIsLeft checks that rows on which the replicas agree against the primary are left to an operator.
func (s *scanLab) checkSharedDifferenceIsLeft(t *testing.T) {
	t.Helper()
	primary, replicas := s.roles(t)
	must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE still", "CREATE TABLE still.rows (id INT PRIMARY KEY, v VARCHAR(20))", "INSERT INTO still.rows VALUES (1, 'a'), (2, 'b'), (3, 'c')"))
	for _, n := range replicas {
		awaitCaughtUpWith(t, n, primary)
		damageReplica(t, n, "UPDATE still.rows SET v = 'theirs' WHERE id = 2")
	}
	for i, n := range replicas {
		code, said := runResilver(t, n, "scan", "still.rows")
		if v, err := n.QueryValue(t.Context(), "SELECT v FROM still.rows WHERE id = 2"); code != 1 || !strings.Contains(said, "also differ from the primary on "+replicas[1-i].Name) || v != "theirs" || err != nil {
			t.Errorf("%s: %d, %s; the row has %q, %v", n.Name, code, said, v, err)
		}
		is, err := n.ScanStatus(t.Context())
		if must(t, err); len(is.Diffs) != 1 {
			t.Fatalf("%+v", is)
		}
		kept, err := os.ReadFile(is.Diffs[0].File)
		if must(t, err); !strings.Contains(string(kept), "'theirs'") || !strings.Contains(string(kept), "'b'") {
			t.Errorf("both versions are not in %s:\n%s", is.Diffs[0].File, kept)
		}
	}
	must(t, primary.ExecSQL(t.Context(), "UPDATE still.rows SET v = 'theirs' WHERE id = 2")) // he finds that they are right
	for _, n := range replicas {
		if code, said := runResilver(t, n, "scan"); code != 0 {
			t.Errorf("%s: %d, %s", n.Name, code, said)
		}
	}
}

// checkExcludedTableIsLeft checks that intentional differences stay, such as the table in which pt-table-checksum
// stores each replica's sums.
func (s *scanLab) checkExcludedTableIsLeft(t *testing.T) {
	t.Helper()
	primary, replicas := s.roles(t)
	must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE percona", "CREATE TABLE percona.checksums (chunk INT PRIMARY KEY, this_crc BIGINT)",
		"SET SESSION binlog_format = STATEMENT", "REPLACE INTO percona.checksums SELECT 1, CRC32(@@datadir)"))
	for _, n := range replicas {
		awaitCaughtUpWith(t, n, primary)
		if code, said := runResilver(t, n, "scan"); code != 0 || !strings.Contains(said, "skipped: percona.checksums: matches the verify.exclude pattern percona\n") {
			t.Errorf("%s: %d, %s", n.Name, code, said)
		}
		if code, said := runResilver(t, n, "scan", "percona.checksums"); code != 3 || !strings.Contains(said, "resilver config verify.exclude") {
			t.Errorf("%s: %d, %s", n.Name, code, said)
		}
		if own, err := n.QueryValue(t.Context(), "SELECT this_crc = CRC32(@@datadir) FROM percona.checksums"); own != "1" || err != nil {
			t.Errorf("%s: it has another server's sum: %s, %v", n.Name, own, err)
		}
	}
	must(t, primary.ExecSQL(t.Context(), "DROP DATABASE percona"))
}

// checkKilledSidecarResumesApplier kills a sidecar while it has the applier stopped. The next one must start it again.
func (s *scanLab) checkKilledSidecarResumesApplier(t *testing.T) {
	t.Helper()
	_, replicas := s.roles(t)
	n := replicas[0]
	restartWithFailpoint(t, n, "repair.mending=kill")
	damageReplica(t, n, "DELETE FROM still.rows WHERE id = 1")
	awaitSidecarExit(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	awaitHealthyStatus(t, n)
	if code, said := runResilver(t, n, "scan"); code != 0 {
		t.Errorf("%d, %s", code, said)
	}
	if v, err := n.QueryValue(t.Context(), "SELECT v FROM still.rows WHERE id = 1"); v != "a" || err != nil {
		t.Errorf("the row has %q, %v", v, err)
	}
	requireStrictAndReadOnly(t, n)
}

func (s *scanLab) roles(t *testing.T) (primary *lab.Node, replicas []*lab.Node) {
	t.Helper()
	primary, err := s.Primary(t.Context())
	must(t, err)
	return primary, slices.DeleteFunc(slices.Clone(s.Nodes), func(n *lab.Node) bool { return n == primary })
}

// scanLab is a cluster whose replicas are scanned continuously.
type scanLab struct{ *lab.Cluster }

// runRound makes one replica differ in idle tables, as the seed determines.
func (s *scanLab) runRound(t *testing.T, seed int) {
	began := time.Now()
	r := rand.New(rand.NewPCG(uint64(seed), uint64(len(s.Engine())))) //nolint:gosec // cases to try, no secret
	primary, replicas := s.roles(t)
	still := &randomWriter{primary: primary, wrote: map[string]map[uint64]bool{}}
	busy := &randomWriter{primary: primary, wrote: map[string]map[uint64]bool{}}
	for i := range 3 {
		still.tables = append(still.tables, newRandomTable(r, s.Engine(), fmt.Sprintf("still%d", seed), i))
		busy.tables = append(busy.tables, newRandomTable(r, s.Engine(), fmt.Sprintf("busy%d", seed), i))
	}
	must(t, primary.ExecSQL(t.Context(), fmt.Sprintf("CREATE DATABASE still%d", seed), fmt.Sprintf("CREATE DATABASE busy%d", seed)))
	must(t, still.fill(t.Context(), r))
	must(t, busy.fill(t.Context(), r))
	stop, changes := busy.start(t.Context(), rand.New(rand.NewPCG(r.Uint64(), 1))), startRandomDDL(t, primary) //nolint:gosec // as above
	defer func() { _ = stop() }()
	for _, n := range replicas {
		awaitCaughtUpWith(t, n, primary)
	}
	n := replicas[r.IntN(len(replicas))]
	must(t, withUnloggedSession(t.Context(), n, func(ctx context.Context, conn *sql.Conn) error {
		for _, table := range still.tables {
			for range 1 + r.IntN(40) {
				for _, statement := range table.damage(r) {
					_, _ = conn.ExecContext(ctx, statement) // some are refused by a key
				}
			}
		}
		return nil
	}))
	s.awaitRepaired(t, n, still)
	ddl := changes()
	must(t, stop())
	for _, n := range replicas {
		awaitCaughtUpWith(t, n, primary)
	}
	res, err := s.CheckData(t.Context(), time.Minute)
	if must(t, err); !res.OK() {
		for _, table := range busy.tables {
			busy.logDifferences(t, n, table)
		}
		t.Logf("%s", res) // of MariaDB's by more than the values
	}
	t.Logf("RESILVER_SEED=%d: %s is the primary's again after %.1f s, beside %d commits and %d changes of tables", seed, n.Name, time.Since(began).Seconds(), busy.commits, ddl)
	must(t, primary.ExecSQL(t.Context(), fmt.Sprintf("DROP DATABASE still%d", seed), fmt.Sprintf("DROP DATABASE busy%d", seed)))
	for _, n := range replicas { // one of them is the next primary
		awaitCaughtUpWith(t, n, primary)
	}
}

// awaitRepaired waits until a replica has all of the primary's rows, and then removes its extra rows.
func (s *scanLab) awaitRepaired(t *testing.T, n *lab.Node, w *randomWriter) {
	t.Helper()
	var held []string
	must(t, lab.WaitFor(t.Context(), 6*time.Minute, n.Name+" to have all rows of the primary", func(ctx context.Context) (bool, string) {
		is, err := n.ScanStatus(ctx)
		if err != nil {
			return false, err.Error()
		}
		held = nil
		for _, d := range is.Diffs {
			if d.Reason == "" || d.Missing+d.Changed > 0 && !strings.Contains(d.Reason, "conflicts on a unique key") {
				return false, fmt.Sprintf("%s: %s", &d, d.Reason)
			}
			held = append(held, d.TableName.String())
		}
		for _, table := range w.tables {
			if lacks := w.missingRows(t, n, table); lacks > 0 && !slices.ContainsFunc(held, func(name string) bool { return strings.ReplaceAll(table.name, "`", "") == name }) {
				return false, fmt.Sprintf("it lacks %d rows of %s: %+v", lacks, table.name, is)
			}
		}
		return true, ""
	}))
	if code, said := runResilver(t, n, "scan", "--remove-surplus"); code != 0 {
		t.Errorf("scan --remove-surplus: %d, %s", code, said)
	}
	for _, table := range w.tables {
		if differ := w.logDifferences(t, n, table); differ > 0 {
			t.Errorf("%d rows of %s differ", differ, table.name)
		}
	}
}

// missingRows counts the primary's rows that a replica does not have.
func (w *randomWriter) missingRows(t *testing.T, n *lab.Node, table *randomTable) (lacks int) {
	t.Helper()
	there, err := w.primary.QueryRows(t.Context(), table.selectExact())
	must(t, err)
	here, err := n.QueryRows(t.Context(), table.selectExact())
	must(t, err)
	has := map[string]bool{}
	for _, r := range here {
		has[fmt.Sprintf("%q", r)] = true
	}
	for _, r := range there {
		if !has[fmt.Sprintf("%q", r)] {
			lacks++
		}
	}
	return lacks
}

// watchFalseReports fails the test if an undamaged table is ever reported as different.
func (s *scanLab) watchFalseReports(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for lab.Sleep(ctx, 100*time.Millisecond) == nil {
			for _, n := range s.Nodes {
				is, err := n.ScanStatus(ctx)
				for _, d := range is.Diffs {
					if err == nil && d.Any() && !strings.HasPrefix(d.Schema, "still") {
						t.Errorf("%s: %s: %s", n.Name, &d, d.Reason)
					}
				}
			}
		}
	}()
	return func() {
		cancel()
		<-done
		for _, n := range s.Nodes {
			all, err := endedRebuilds(t.Context(), n, n.Name)
			must(t, err)
			for _, r := range all {
				if r.Trigger != state.TriggerScan || r.Outcome == model.Failed {
					t.Errorf("%s: %s of %s for %s: %s", n.Name, r.Outcome, r.Trigger, r.Cause.Reason, r.Error)
				}
			}
			t.Logf("%s: rows were repaired %d times", n.Name, len(all))
		}
	}
}
