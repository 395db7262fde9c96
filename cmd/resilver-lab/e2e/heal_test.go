//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestTwoBrokenAtOnce lets one replica lack a row and the other miss purged logs. They are rebuilt one after the other,
// from a healthy node.
func TestTwoBrokenAtOnce(t *testing.T) { onEngines(t, twoBrokenAtOnce) }

func twoBrokenAtOnce(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.broken_for": "5s"}) // so that both are broken before the first copy
	db2, db3 := c.Node(2), c.Node(3)
	id2, id3 := identityOf(t, db2), identityOf(t, db3)
	stopLoad := startLoad(t, c)
	injectFault(t, c, db3, "purged")
	injectFault(t, c, db2, "row-missing")

	r2, r3 := awaitHealed(t, db2, 1), awaitHealed(t, db3, 1)
	stopLoad()
	id2.requirePreserved(t, db2)
	id3.requirePreserved(t, db3)
	requireQuarantined(t, db2, id2, r2.ID)
	requireQuarantined(t, db3, id3, r3.ID)
	first, second := r2, r3
	if r3.Started.Before(r2.Started.Time) {
		first, second = r3, r2
	}
	if second.Started.Before(first.Ended.Time) {
		t.Errorf("%s began at %s, before %s ended at %s", second.Node, second.Started, first.Node, first.Ended)
	}
	if !second.Cause.Since.Before(first.Ended.Time) {
		t.Errorf("%s broke at %s, after %s ended at %s: they were not broken at once", second.Node, second.Cause.Since, first.Node, first.Ended)
	}
	if second.Token <= first.Token {
		t.Errorf("token %d came after token %d", second.Token, first.Token)
	}
	if r3.Cause.Class != state.ClassPurged {
		t.Errorf("db3's cause is %+v, want purged", r3.Cause)
	}
	requireEqualData(t, c)
}

// TestCurableFaultsHeal injects purged logs under writes, and then each other fault that a clone fixes, on the same
// replica.
func TestCurableFaultsHeal(t *testing.T) { onEngines(t, curableFaultsHeal) }

func curableFaultsHeal(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	stopLoad := startLoad(t, c)
	for i, fault := range []string{"purged", "duplicate-key", "table-missing"} {
		before := identityOf(t, n)
		stopPolls := watchNeverWritable(t, n)
		injectFault(t, c, n, fault)
		r := awaitHealed(t, n, i+1)
		stopPolls()
		before.requirePreserved(t, n)
		requireQuarantined(t, n, before, r.ID)
	}
	stopLoad()
	requireEqualData(t, c)
}

// TestInvariant4SidecarKilledDuringClone checks that the killed sidecar leaves no process running. The next one
// discards the clone, starts again and heals the replica.
func TestInvariant4SidecarKilledDuringClone(t *testing.T) { onEngines(t, killedWhileCopying) }

func killedWhileCopying(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"donor.max_rate": "4MiB"})
	n := c.Node(3)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	injectFault(t, c, n, "duplicate-key")
	awaitStep(t, n, state.StepStage, time.Minute)
	awaitBytesCopied(t, n)
	must(t, n.Kill(t.Context(), sidecarProgram))
	requireNoOrphans(t, n)
	before.requireUntouched(t, n)
	for _, other := range c.Nodes {
		must(t, other.SetConfig(map[string]string{"donor.max_rate": `""`}))
		must(t, other.StopSidecar(t.Context()))
		must(t, other.StartSidecar())
	}
	awaitMembership(t, c)
	r := awaitHealed(t, n, 2)
	stopLoad()

	rs, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	if first := rs[len(rs)-1]; first.Outcome != model.Cancelled && first.Outcome != model.Failed {
		t.Errorf("the killed rebuild is recorded as %s", first.Outcome)
	}
	before.requirePreserved(t, n)
	requireQuarantined(t, n, before, r.ID)
	requireEqualData(t, c)
}

// requireNoOrphans checks that no process that the sidecar started has outlived it.
func requireNoOrphans(t *testing.T, n *lab.Node) {
	t.Helper()
	area := n.Datadir + ".resilver/"
	must(t, lab.WaitFor(t.Context(), 30*time.Second, "the private servers to be gone", func(context.Context) (bool, string) {
		lines, err := filepath.Glob("/proc/[0-9]*/cmdline")
		if err != nil {
			return false, err.Error()
		}
		for _, path := range lines {
			if b, err := os.ReadFile(path); err == nil && strings.Contains(string(b), area) {
				return false, path
			}
		}
		return true, ""
	}))
}
