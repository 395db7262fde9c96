//go:build proof

package e2e

import (
	"testing"
	"time"

	"resilver/cmd/resilver-lab/bench"
	"resilver/cmd/resilver-lab/lab"
)

// TestBenchRejoin: old primaries come back by themselves in each way that is measured, with
// policy.errant: archive. How long that took says nothing here. One engine is enough for a
// revision.
func TestBenchRejoin(t *testing.T) {
	t.Parallel()
	engine := lab.Engines()[number(t, "RESILVER_SEED", 0)>>5%2]
	r, err := bench.Run(t.Context(), bench.OfRejoin, bench.Options{Engine: engine, DataMB: 20, SmallMB: 20, PoolMB: 128, Rounds: 1, Rate: 100,
		Idle: time.Second, Binary: binary, Command: t.Name(), Out: logWriter{t}})
	must(t, err)
	for _, v := range r.Verdicts {
		if !v.Measured {
			t.Errorf("not measured: %s", v.Goal)
		}
	}
	t.Log("\n" + r.Text())
}
