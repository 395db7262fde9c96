//go:build proof

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestDivergence changes random tables directly on a replica while the primary writes to them. The replica must heal
// automatically and end with the primary's rows, and no repair may write a row that the primary never had. It runs two
// rounds per engine, or for minutes in `make divergence`.
func TestDivergence(t *testing.T) {
	minutes := intFromEnv(t, "RESILVER_DIVERGENCE_MINUTES", 0)
	seed := intFromEnv(t, "RESILVER_SEED", 1)
	onEngines(t, func(t *testing.T, engine string) {
		d := &divergenceLab{Cluster: upWith(t, lab.Options{Engine: engine, DataMB: 2, SidecarConfig: promptRepairSettings}), outcomes: map[string]int{}}
		end := time.Now().Add(time.Duration(minutes) * time.Minute)
		for n := 0; !t.Failed() && (n < 2 || time.Now().Before(end)); n++ {
			d.runRound(t, seed+n)
		}
		t.Logf("%d rounds: %v", d.rounds, d.outcomes)
	})
}

// promptRepairSettings make resilver heal consecutive faults quickly, by row repair if possible.
var promptRepairSettings = map[string]string{
	"repair.max_rows": "20000", "policy.cooldown": "1s", "policy.broken_for": "1100ms", "policy.errant_confirm": "500ms", "policy.systemic_window": "2s",
	"policy.budget":   "{node_per_day: 10000, cluster_per_hour: 10000}",
	"quarantine.keep": "3m", // replaced rows are kept as long, and read here
}

// divergenceLab is a cluster whose replicas diverge repeatedly.
type divergenceLab struct {
	*lab.Cluster
	rounds   int
	outcomes map[string]int // the number of rebuilds by how they ended
}

// runRound makes one replica diverge, as the seed determines.
func (d *divergenceLab) runRound(t *testing.T, seed int) {
	began := time.Now()
	r := rand.New(rand.NewPCG(uint64(seed), uint64(len(d.Engine())))) //nolint:gosec // cases to try, no secret
	schema := fmt.Sprintf("div%d", seed)
	w := &randomWriter{primary: d.Node(1), wrote: map[string]map[uint64]bool{}}
	for i := range 2 + r.IntN(4) {
		w.tables = append(w.tables, newRandomTable(r, d.Engine(), schema, i))
	}
	n := d.Node(2 + r.IntN(2))
	showKeys := func(how int) {
		if d.Engine() == lab.MySQL {
			must(t, n.ExecSQL(t.Context(), fmt.Sprintf("SET GLOBAL show_gipk_in_create_table_and_information_schema = %d", how)))
		}
	}
	showKeys(r.IntN(2))
	must(t, w.primary.ExecSQL(t.Context(), "CREATE DATABASE "+schema))
	must(t, w.fill(t.Context(), r))
	before, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	stop := w.start(t.Context(), rand.New(rand.NewPCG(r.Uint64(), 1))) //nolint:gosec // as above
	defer func() { _ = stop() }()
	made, err := w.primary.ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, n.WaitExecuted(t.Context(), made, time.Minute))

	diverged := w.diverge(t, n, r)
	d.awaitHealed(t, n, len(before))
	must(t, stop())
	awaitCaughtUpWith(t, n, w.primary)
	repairRemainingRows(t, n)
	awaitRepairVerified(t, n)
	now, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	now = now[:len(now)-len(before)]
	slices.Reverse(now)
	how := w.checkRebuilds(t, now)
	for _, one := range how {
		d.outcomes[one]++
	}
	d.rounds++
	t.Logf("RESILVER_SEED=%d: %s, %d of %d tables, %d commits, %.1f s: %q", seed, n.Name, diverged, len(w.tables), w.commits, time.Since(began).Seconds(), how)
	showKeys(1) // else definitions differ
	d.requireEqualRows(t, n, w)
	must(t, w.primary.ExecSQL(t.Context(), "DROP DATABASE "+schema))
}

// repairRemainingRows removes extra rows. Row repair refuses some JSON values. Timing decides whether
// replication meets one first, which leads to an automatic rebuild, or a scan, which advises one.
func repairRemainingRows(t *testing.T, n *lab.Node) {
	t.Helper()
	code, out := removeExtraRows(t, n)
	if strings.Contains(out, "cannot be copied exactly as text") && strings.Contains(out, "`resilver rebuild` on "+n.Name) {
		code, out = runResilver(t, n, "rebuild", "--follow")
	}
	if code != 0 {
		t.Errorf("%s: exit code %d: %s", n.Name, code, out)
	}
}

// awaitHealed waits until a replica has applied every transaction that was meant to stop it.
func (d *divergenceLab) awaitHealed(t *testing.T, n *lab.Node, before int) {
	t.Helper()
	done, err := d.Node(1).ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+" to heal", func(ctx context.Context) (bool, string) {
		now, err := endedRebuilds(ctx, n, n.Name)
		return err == nil && len(now) > before, fmt.Sprint(err, ", ", describeNode(ctx, n))
	}))
	must(t, n.WaitExecuted(t.Context(), done, 3*time.Minute))
}

// requireEqualRows checks that all nodes have the same rows.
func (d *divergenceLab) requireEqualRows(t *testing.T, n *lab.Node, w *randomWriter) {
	t.Helper()
	res, err := d.CheckData(t.Context(), 2*time.Minute)
	must(t, err)
	if res.OK() {
		return
	}
	differ := 0
	for _, other := range d.Nodes[1:] {
		for _, table := range slices.Concat(w.tables, w.siblings) {
			differ += w.logDifferences(t, other, table)
		}
	}
	if differ == 0 && d.Engine() == lab.MariaDB { // whose CHECKSUM TABLE goes by more than the values
		t.Logf("every value is the same, though %s", res)
		return
	}
	t.Errorf("%d rows differ; %s", differ, res)
}
