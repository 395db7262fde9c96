//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// restoreCrash kills a sidecar at a failpoint of a restore.
type restoreCrash struct {
	point     string
	onPrimary bool // the old primary's sidecar is killed, and not that of the node that receives the backup
	withHost  bool // its mysqld is killed too
}

func (crash restoreCrash) String() string {
	return fmt.Sprintf("%s (primary %t, with mysqld %t)", crash.point, crash.onPrimary, crash.withHost)
}

// TestClusterRestoreAbortsAfterCrash crashes a restore at each step before the swap. The cluster must accept writes again
// on its old primary, with its data and events as they were.
func TestClusterRestoreAbortsAfterCrash(t *testing.T) { onEngines(t, clusterRestoreAborts) }

func clusterRestoreAborts(t *testing.T, engine string) {
	c := upWithBackup(t, lab.Options{Engine: engine}, nil)
	must(t, c.Node(1).ExecSQL(t.Context(), "INSERT INTO shop.orders VALUES (4)"))
	requireUnchanged := func() {
		t.Helper()
		c.requireOrders(t, "4", c.Nodes...)
		must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
		if primary := c.writablePrimary(t); primary != c.Node(1) || enabledEvents(t, primary) != "nightly" {
			t.Fatalf("the primary is %s, and runs the events %q", primary.Name, enabledEvents(t, primary))
		}
	}

	for _, crash := range []restoreCrash{
		{point: "preflight.end"}, {point: "stage.end"}, {point: "own.end"}, {point: "rehearse.end"},
		{point: "fence.recorded"}, {point: "fence.end", withHost: true},
		{point: "stop.begin"}, {point: "stop.closed"}, {point: "stop.ending", withHost: true},
	} {
		if record := c.crashRestore(t, c.Node(2), crash); record.Outcome != model.Cancelled {
			t.Fatalf("%s: %s: %s", crash, record.Outcome, record.Error)
		}
		requireUnchanged()
	}

	t.Log("the node that receives the backup does not return")
	target := c.Node(2)
	restartWithFailpoint(t, target, "fence.end=kill")
	c.startRestore(t, target)
	awaitSidecarExit(t, target)
	c.requireOrders(t, "4", c.Node(1), c.Node(3))
	restartSidecar(t, c.Cluster, target)
	requireUnchanged()

	t.Log("it goes down after the swap, and an operator cancels elsewhere")
	restartWithFailpoint(t, target, "verify.proposing=kill")
	c.startRestore(t, target)
	awaitSidecarExit(t, target)
	requireOutput(t, c.Node(3), "run `resilver cancel` on another", "status")
	requireExitCode(t, c.Node(3), 0, "cancel")
	c.requireOrders(t, "4", c.Node(1), c.Node(3))
	restartSidecar(t, c.Cluster, target)
	requireUnchanged()

	t.Log("an operator cancels while the primary is fenced")
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, target, "fence.end=wait:"+gate)
	c.startRestore(t, target)
	awaitGateReached(t, gate)
	requireOutput(t, c.Node(3), "being restored from backup "+c.backup, "status")
	requireExitCode(t, c.Node(1), 3, "open")
	requireExitCode(t, c.Node(1), 3, "switch", "db3")
	requireExitCode(t, target, 0, "cancel")
	must(t, os.WriteFile(gate, nil, 0o644))
	requireUnchanged()
}

// TestClusterRestoreCompletesAfterCrash crashes a restore at each step from the swap on, and in the old primary's part.
// Every node must end up with the backup's data.
func TestClusterRestoreCompletesAfterCrash(t *testing.T) { onEngines(t, clusterRestoreCompletes) }

func clusterRestoreCompletes(t *testing.T, engine string) {
	c := upWithBackup(t, lab.Options{Engine: engine}, nil)
	for _, crash := range []restoreCrash{
		{point: "restore-demoting", onPrimary: true}, {point: "restore-fenced", onPrimary: true, withHost: true},
		{point: "stop.end"}, {point: "swap.end", withHost: true}, {point: "start.end"},
		{point: "verify.proposing", withHost: true}, {point: "verify.promoted", withHost: true}, {point: "switch-opened"},
	} {
		c.dropShop(t)
		primary := c.writablePrimary(t)
		target := c.Nodes[(slices.Index(c.Nodes, primary)+1)%len(c.Nodes)]
		if record := c.crashRestore(t, target, crash); record.Outcome != model.Healed {
			t.Fatalf("%s: %s: %s", crash, record.Outcome, record.Error)
		}
		must(t, lab.WaitFor(t.Context(), 5*time.Minute, "the other nodes to be rebuilt", func(ctx context.Context) (bool, string) {
			status, err := target.Status(ctx)
			return err == nil && status.Restore != nil && len(status.Restore.Pending) == 0, c.Overview(ctx)
		}))
		c.requireOrders(t, backedUpOrders, c.Nodes...)
		must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
	}
}

// startRestore starts a restore on target as soon as its safety checks pass, and returns its ID. The command is ended then,
// which must not affect the restore.
func (c *restoreLab) startRestore(t *testing.T, target *lab.Node) (id string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "the restore to be allowed", func(context.Context) (bool, string) {
		code, said := runResilver(t, target, "restore", c.backup, "--cluster", "--plan")
		return code == 0, said
	}))
	earlier := c.lastRestore(t).ID

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	said := make(chan string, 1)
	go func() {
		stdout, stderr, _, _ := target.RunResilverOutput(ctx, "restore", c.backup, "--cluster", "--yes")
		said <- stdout + stderr
	}()
	err := lab.WaitFor(ctx, time.Minute, "the restore to start", func(context.Context) (bool, string) {
		id = c.lastRestore(t).ID
		return id != earlier, id
	})
	cancel()
	if output := <-said; err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return id
}

// lastRestore returns the newest restore in the history of any running sidecar.
func (c *restoreLab) lastRestore(t *testing.T) (newest model.Record) {
	t.Helper()
	for _, n := range c.Nodes {
		history, _ := n.RebuildHistory(t.Context()) // a sidecar may be down
		for _, r := range history {
			if r.IsRestore() && (r.Token > newest.Token || r.Token == newest.Token && len(r.Steps) > 0) {
				newest = r
			}
		}
	}
	return newest
}

// crashRestore runs a restore on target with one crash, restarts what was killed, and returns the restore's record.
func (c *restoreLab) crashRestore(t *testing.T, target *lab.Node, crash restoreCrash) (record model.Record) {
	t.Helper()
	t.Log("crash at", crash)
	victim := target
	if crash.onPrimary {
		victim = c.writablePrimary(t)
	}
	restartWithFailpoint(t, victim, crash.point+"=kill")
	must(t, c.WaitAllHealthy(t.Context(), 2*time.Minute))
	id := c.startRestore(t, target)

	awaitSidecarExit(t, victim)
	victim.SetSidecarEnv()
	if crash.withHost {
		must(t, victim.KillAll())
		must(t, lab.WaitFor(t.Context(), time.Minute, "the processes to exit", func(context.Context) (bool, string) {
			return victim.PID(lab.Supervisor) == 0 && victim.PID(lab.Mysqld) == 0, "they run"
		}))
	}
	must(t, victim.StartSidecar()) // first, because mysqld may not start until the swap is finished or reverted
	if crash.withHost {
		must(t, victim.StartServer(t.Context()))
	}

	must(t, lab.WaitFor(t.Context(), 3*time.Minute, "the restore to end", func(ctx context.Context) (bool, string) {
		record = c.lastRestore(t)
		return record.ID == id && record.Outcome != "" && !record.Expired, describeNode(ctx, target)
	}))
	return record
}
