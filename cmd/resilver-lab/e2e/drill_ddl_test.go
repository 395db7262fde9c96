//go:build proof

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestDrillsPassDuringDDL runs seeded random DDL on the primary during drills.
func TestDrillsPassDuringDDL(t *testing.T) { onEngines(t, ddlDuringDrills) }

func ddlDuringDrills(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"verify.census": "1s"})
	n := c.Node(2)
	changes := startRandomDDL(t, c.Node(1))
	until, drills := time.Now().Add(ddlDuration(t)), 0
	for time.Now().Before(until) || drills == 0 {
		code, said := runResilver(t, n, "drill", "--from", "db3", "--follow")
		drills++
		r := awaitRebuildEnd(t, n, drills, time.Minute)
		if code != 0 || r.Outcome != model.Passed {
			t.Errorf("drill %d: %s: %s; donor fault %q: %s", drills, r.Outcome, r.Error, r.DonorFault, said)
		}
		for _, node := range c.Nodes[1:] {
			if self, err := node.OwnStatus(t.Context()); err != nil || self.Reason == state.ObjectsMissing {
				t.Errorf("%s: %s, %v", node.Name, fmt.Sprint(self.Detail), err)
			}
		}
	}
	t.Logf("%d drills beside %d changes", drills, changes())
}

// ddlDuration returns how long to run DDL: RESILVER_DDL, or a short default.
func ddlDuration(t *testing.T) time.Duration {
	t.Helper()
	text := os.Getenv("RESILVER_DDL")
	if text == "" {
		return 20 * time.Second
	}
	span, err := time.ParseDuration(text)
	must(t, err)
	return span
}

// startRandomDDL runs seeded random DDL on the primary until stop is called, which returns the number of statements.
func startRandomDDL(t *testing.T, primary *lab.Node) (stop func() int) {
	t.Helper()
	seed, _ := strconv.ParseUint(os.Getenv("RESILVER_SEED"), 10, 64)
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 19)) //nolint:gosec // cases to try, no secret
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan int)
	go func() {
		n := 0
		for ctx.Err() == nil {
			if primary.ExecSQL(ctx, randomDDL(random)) == nil { // many ask for what is not there
				n++
			}
		}
		done <- n
	}()
	return func() int { cancel(); return <-done }
}

// randomDDL creates, alters or drops one of a few objects, so that dropped objects come back with the same definition.
func randomDDL(r *rand.Rand) string {
	schema, table := fmt.Sprintf("s%d", r.IntN(2)), fmt.Sprintf("t%d", r.IntN(4))
	name := schema + "." + table
	switch r.IntN(14) {
	case 0:
		return "DROP DATABASE " + schema
	case 1, 2:
		return "CREATE DATABASE " + schema
	case 3, 4, 5:
		return "CREATE TABLE " + name + " (id INT PRIMARY KEY AUTO_INCREMENT, a INT, b VARCHAR(20))"
	case 6:
		return "DROP TABLE " + name
	case 7:
		return "ALTER TABLE " + name + " ADD KEY k (a)"
	case 8:
		return "ALTER TABLE " + name + " DROP KEY k"
	case 9:
		return "ALTER TABLE " + name + " ADD COLUMN c INT"
	case 10:
		return "ALTER TABLE " + name + " DROP COLUMN c"
	case 11:
		return "CREATE PROCEDURE " + schema + ".p() SELECT " + strconv.Itoa(r.IntN(2))
	case 12:
		return "DROP PROCEDURE " + schema + ".p"
	}
	return "RENAME TABLE " + name + " TO " + schema + ".t9"
}
