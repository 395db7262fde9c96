//go:build proof

package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// expectedVerdict is how the sidecar must diagnose one of the lab's faults.
type expectedVerdict struct {
	Reason string       `json:"reason"`
	Cure   state.Remedy `json:"cure"`
	// Planned is the remedy after the sidecar has asked its peers, if that differs from the local diagnosis.
	Planned state.Remedy `json:"planned"`
	// Heals is the reason under which a mild remedy fixes the fault automatically. It is empty if the cause
	// persists or a clone is needed.
	Heals string `json:"heals"`
	// Refused is the guard that refuses a clone that would not help.
	Refused string `json:"refused"`
}

// minFaults is the least number of faults that the lab must have for each engine.
const minFaults = 40

// TestFaults injects each of the lab's faults in turn on one replica per engine. The sidecar must report the reason and
// the fix, and apply the mild remedies automatically. The lab itself repairs faults that need a clone or an operator,
// because clones have their own tests.
func TestFaults(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "watchdog", "state", "testdata", "faults.json"))
	must(t, err)
	var all map[string]expectedVerdict
	must(t, json.Unmarshal(text, &all))
	onEngines(t, func(t *testing.T, engine string) {
		// The lab's repair goes past what the replica cannot apply, so that it lacks tables and rows
		// from then on. A census, whose first look is at a random time, or a scan would rightly say so
		// during a later fault.
		c := upOn(t, engine, map[string]string{"policy.broken_for": "1h", "policy.systemic_window": "2h", "policy.errant_confirm": "0s",
			"verify.census": "0s", "scan.every": "0s"})
		n, done := c.Node(2), 0
		for _, f := range lab.Faults() {
			if f.OnlyEngine != "" && f.OnlyEngine != engine || f.Name == "source-full" { // the sidecars take the one connection that it leaves
				continue
			}
			want, ok := all[f.Name+" "+engine]
			if !ok {
				want, ok = all[f.Name]
			}
			if !ok {
				t.Errorf("%s: faults.json does not say what it is", f.Name)
				continue
			}
			if !t.Run(f.Name, func(t *testing.T) { checkFault(t, c, n, f.Name, want) }) {
				must(t, c.RepairReplica(t.Context(), n))
				awaitHealthyStatus(t, n)
			}
			done++
		}
		if done < minFaults {
			t.Errorf("%d faults, want %d", done, minFaults)
		}
		if rs, err := n.RebuildHistory(t.Context()); err != nil || len(rs) > 0 {
			t.Errorf("rebuilt: %+v, %v", rs, err)
		}
	})
}

// checkFault injects one fault, and ensures that the replica is healthy afterwards.
func checkFault(t *testing.T, c *lab.Cluster, n *lab.Node, name string, want expectedVerdict) {
	began := time.Now()
	if want.Heals != "" {
		awaitHealthyStatus(t, n) // what is healed is this one alone
	}
	before, err := n.LightweightFixes(t.Context())
	must(t, err)
	must(t, c.InjectFault(t.Context(), n, name))
	if want.Heals == "" {
		must(t, lab.WaitFor(t.Context(), 30*time.Second, fmt.Sprintf("%s to be found %+v", n.Name, want), func(ctx context.Context) (bool, string) {
			plan, err := n.Plan(ctx)
			if err != nil {
				return false, err.Error()
			}
			refused := want.Refused == "" || slices.ContainsFunc(model.Failing(plan.Guards), func(g model.Guard) bool { return g.ID == want.Refused })
			// Replication runs on with an errant transaction. The background check may or may not have found it yet.
			foundErrant := name == "errant-transaction" && plan.Diagnosis.Reason == state.StoppedByErrant
			return (string(plan.Diagnosis.Reason) == want.Reason || foundErrant) && plan.Remedy == cmp.Or(want.Planned, want.Cure) && refused,
				fmt.Sprintf("%s, %s: %s; refused by %+v", plan.Diagnosis.Reason, plan.Remedy, plan.Diagnosis.Detail, model.Failing(plan.Guards))
		}))
		must(t, c.RepairReplica(t.Context(), n)) // the next fault is another one at once
		t.Logf("%s in %.1f s", want.Reason, time.Since(began).Seconds())
		return
	}
	must(t, lab.WaitFor(t.Context(), 90*time.Second, n.Name+" to cure "+want.Heals, func(ctx context.Context) (bool, string) {
		// What the replica applies proves sooner than time that it is well.
		if err := c.Node(1).ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('on')"); err != nil {
			return false, err.Error()
		}
		cures, err := n.LightweightFixes(ctx)
		if err != nil || len(cures) == len(before) {
			return false, fmt.Sprint("nothing was tried, ", err)
		}
		c := cures[0]
		return string(c.Cause.Reason) == want.Heals && c.Outcome == model.Healed, fmt.Sprintf("%s of %s: %s %s", c.Method, c.Cause.Reason, c.Outcome, c.Error)
	}))
	t.Logf("%s healed by itself in %.1f s", want.Heals, time.Since(began).Seconds())
}
