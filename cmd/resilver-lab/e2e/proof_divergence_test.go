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

// TestDivergence: random tables of a replica are changed behind replication's back while
// they are written to at the primary. It heals by itself, has the primary's rows in the
// end, and no repair writes a row that the primary never had. `make divergence` runs it
// for minutes; otherwise it is two rounds on each engine.
func TestDivergence(t *testing.T) {
	minutes := number(t, "RESILVER_DIVERGENCE_MINUTES", 0)
	seed := number(t, "RESILVER_SEED", 1)
	onEngines(t, func(t *testing.T, engine string) {
		d := &divergence{Cluster: upWith(t, lab.Options{Engine: engine, DataMB: 2, Set: repairing}), ends: map[string]int{}}
		end := time.Now().Add(time.Duration(minutes) * time.Minute)
		for n := 0; !t.Failed() && (n < 2 || time.Now().Before(end)); n++ {
			d.round(t, seed+n)
		}
		t.Logf("%d rounds: %v", d.rounds, d.ends)
	})
}

// repairing are settings under which one fault after the other is healed soon, by a repair
// where that is possible.
var repairing = map[string]string{
	"repair.max_rows": "20000", "policy.cooldown": "1s", "policy.broken_for": "1100ms", "policy.errant_confirm": "500ms", "policy.systemic_window": "2s",
	"policy.budget":   "{node_per_day: 10000, cluster_per_hour: 10000}",
	"quarantine.keep": "3m", // replaced rows are kept as long, and read here
}

// divergence is a cluster whose replicas diverge again and again.
type divergence struct {
	*lab.Cluster
	rounds int
	ends   map[string]int // how often a rebuild ended so
}

// round has one replica diverge, by a seed.
func (d *divergence) round(t *testing.T, seed int) {
	began := time.Now()
	r := rand.New(rand.NewPCG(uint64(seed), uint64(len(d.Engine())))) //nolint:gosec // cases to try, no secret
	schema := fmt.Sprintf("div%d", seed)
	w := &writer{primary: d.Node(1), wrote: map[string]map[uint64]bool{}}
	for i := range 2 + r.IntN(4) {
		w.tables = append(w.tables, newTable(r, d.Engine(), schema, i))
	}
	n := d.Node(2 + r.IntN(2))
	showKeys := func(how int) {
		if d.Engine() == lab.MySQL {
			must(t, n.SQL(t.Context(), fmt.Sprintf("SET GLOBAL show_gipk_in_create_table_and_information_schema = %d", how)))
		}
	}
	showKeys(r.IntN(2))
	must(t, w.primary.SQL(t.Context(), "CREATE DATABASE "+schema))
	must(t, w.fill(t.Context(), r))
	before, err := records(t.Context(), n, n.Name)
	must(t, err)
	stop := w.start(t.Context(), rand.New(rand.NewPCG(r.Uint64(), 1))) //nolint:gosec // as above
	defer func() { _ = stop() }()
	made, err := w.primary.Executed(t.Context())
	must(t, err)
	must(t, n.WaitExecuted(t.Context(), made, time.Minute))

	diverged := w.diverge(t, n, r)
	d.healed(t, n, len(before))
	must(t, stop())
	follows(t, n, w.primary)
	repairRemainingRows(t, n)
	proven(t, n)
	now, err := records(t.Context(), n, n.Name)
	must(t, err)
	now = now[:len(now)-len(before)]
	slices.Reverse(now)
	how := w.judge(t, now)
	for _, one := range how {
		d.ends[one]++
	}
	d.rounds++
	t.Logf("RESILVER_SEED=%d: %s, %d of %d tables, %d commits, %.1f s: %q", seed, n.Name, diverged, len(w.tables), w.commits, time.Since(began).Seconds(), how)
	showKeys(1) // else definitions differ
	d.same(t, n, w)
	must(t, w.primary.SQL(t.Context(), "DROP DATABASE "+schema))
}

// repairRemainingRows removes extra rows. Row repair refuses some JSON values. Timing decides whether
// replication meets one first, which leads to an automatic rebuild, or a scan, which advises one.
func repairRemainingRows(t *testing.T, n *lab.Node) {
	t.Helper()
	code, out := removeSurplus(t, n)
	if strings.Contains(out, "cannot be copied exactly as text") && strings.Contains(out, "`resilver rebuild` on "+n.Name) {
		code, out = resilver(t, n, "rebuild", "--follow")
	}
	if code != 0 {
		t.Errorf("%s: exit code %d: %s", n.Name, code, out)
	}
}

// healed waits until a replica has got past all that it was to stop at.
func (d *divergence) healed(t *testing.T, n *lab.Node, before int) {
	t.Helper()
	done, err := d.Node(1).Executed(t.Context())
	must(t, err)
	must(t, lab.WaitFor(t.Context(), 3*time.Minute, n.Name+" to heal", func(ctx context.Context) (bool, string) {
		now, err := records(ctx, n, n.Name)
		return err == nil && len(now) > before, fmt.Sprint(err, ", ", present(ctx, n))
	}))
	must(t, n.WaitExecuted(t.Context(), done, 3*time.Minute))
}

// same: all nodes have the same rows.
func (d *divergence) same(t *testing.T, n *lab.Node, w *writer) {
	t.Helper()
	res, err := d.Check(t.Context(), 2*time.Minute)
	must(t, err)
	if res.OK() {
		return
	}
	differ := 0
	for _, other := range d.Nodes[1:] {
		for _, table := range slices.Concat(w.tables, w.moved) {
			differ += w.show(t, other, table)
		}
	}
	if differ == 0 && d.Engine() == lab.MariaDB { // whose CHECKSUM TABLE goes by more than the values
		t.Logf("every value is the same, though %s", res)
		return
	}
	t.Errorf("%d rows differ; %s", differ, res)
}
