//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkManualRollback rolls back to the quarantined datadir, and forward again. The sidecar is killed while the server
// is offline, and during the swap. If the old server does not start, the current one returns. A rollback that would
// lose data is refused. The node is never writable, and no rebuild starts automatically.
func checkManualRollback(t *testing.T, c *lab.Cluster, n *lab.Node, old identity, first model.Record) {
	t.Helper()
	awaitSettled(t, n)
	fresh := identityOf(t, n)
	if code, said := runResilver(t, n, "plan", "--rollback"); code != 0 || !strings.Contains(said, "would roll back to the old datadir\n") || !strings.Contains(said, first.ID) {
		t.Errorf("plan --rollback: exit code %d: %s", code, said)
	}
	closed := watchNeverWritable(t, n)

	killSidecarDuringRollback(t, c, n, "stop.closed", false)
	if r := awaitRebuildEnd(t, n, 3, 2*time.Minute); r.Outcome != model.Cancelled {
		t.Fatalf("killed in stop: outcome %s: %s", r.Outcome, r.Error)
	}
	awaitSettled(t, n)
	fresh.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	requireOnlyQuarantine(t, n, old, first.ID)
	must(t, n.WaitReplicating(t.Context(), time.Minute))

	killSidecarDuringRollback(t, c, n, "swap.exchanged", true)
	back := awaitRollback(t, n, 4)
	old.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	requireOnlyQuarantine(t, n, fresh, back.ID)
	awaitClass(t, n, state.ClassDivergent)
	awaitRefusal(t, n, "breaker", time.Minute)

	// Forward again, by the same command.
	if code, said := runResilver(t, n, "rollback", "--follow"); code != 0 {
		t.Fatalf("rollback --follow: exit code %d: %s", code, said)
	}
	forward := awaitRollback(t, n, 5)
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	fresh.requireUntouched(t, n)
	requireOnlyQuarantine(t, n, old, forward.ID)

	checkRollbackToDamagedData(t, c, n)
	fresh.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	requireOnlyQuarantine(t, n, old, forward.ID)
	closed()
	requireExitCode(t, n, 0, "ack")
	requireEqualData(t, c)
	checkLossyRollbackIsRefused(t, c, n)
	fresh.requireUntouched(t, n)
	requireOnlyQuarantine(t, n, old, forward.ID)
}

// rollBackAndForward rolls back to the last quarantined data as the node's nth record, and forward again. The sidecar
// is killed between two renames each time.
func rollBackAndForward(t *testing.T, c *lab.Cluster, n *lab.Node, nth int, there func()) {
	t.Helper()
	fresh := identityOf(t, n)
	killSidecarDuringRollback(t, c, n, "swap.moving-out", true)
	back := awaitRollback(t, n, nth)
	fresh.requirePreserved(t, n)
	requireQuarantined(t, n, fresh, back.ID)
	there()
	old := identityOf(t, n)

	killSidecarDuringRollback(t, c, n, "swap.exchanged", true)
	forward := awaitRollback(t, n, nth+1)
	fresh.requireUntouched(t, n)
	requireQuarantined(t, n, old, forward.ID)
	requireEqualData(t, c)
}

// requireRollbackRefused checks that the guard refuses a rollback, and that none has started.
func requireRollbackRefused(t *testing.T, n *lab.Node, guard string) {
	t.Helper()
	before, err := n.RebuildHistory(t.Context())
	must(t, err)
	code, said := runResilver(t, n, "rollback")
	after, err := n.RebuildHistory(t.Context())
	must(t, err)
	if code != 3 || !strings.Contains(said, guard) || len(after) != len(before) {
		t.Fatalf("%s: rollback: exit code %d, want 3 and guard %s: %s", n.Name, code, guard, said)
	}
	t.Logf("%s refuses: %s", n.Name, said)
}

// killSidecarDuringRollback kills the sidecar at a point of a rollback, and restarts it.
func killSidecarDuringRollback(t *testing.T, c *lab.Cluster, n *lab.Node, point string, away bool) {
	t.Helper()
	restartWithFailpoint(t, n, point+"=kill")
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "rollback")
	awaitSidecarExit(t, n)
	if away {
		requireKeptDown(t, n)
	}
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
}

// awaitRollback waits for the node's nth record, which must be a completed rollback.
func awaitRollback(t *testing.T, n *lab.Node, nth int) model.Record {
	t.Helper()
	r := awaitRebuildEnd(t, n, nth, 2*time.Minute)
	if r.Outcome != model.RolledBack || !r.IsRollback() {
		t.Fatalf("%s: outcome %s of a %s: %s", n.Name, r.Outcome, r.Trigger, r.Error)
	}
	t.Logf("%s: %s, away %.2f s", n.Name, r.Error, outageSeconds(r))
	awaitSettled(t, n)
	return r
}

// requireOnlyQuarantine checks that this datadir is complete, and the only one with a quarantine label.
func requireOnlyQuarantine(t *testing.T, n *lab.Node, id identity, rebuild string) {
	t.Helper()
	requireQuarantined(t, n, id, rebuild)
	labels, err := filepath.Glob(filepath.Join(stagingArea(t, n), "old", "*.json"))
	must(t, err)
	if want := filepath.Join(stagingArea(t, n), "old", rebuild+".json"); !slices.Equal(labels, []string{want}) {
		t.Errorf("%s: labels %v, want %s alone", n.Name, labels, want)
	}
}

// checkRollbackToDamagedData checks that the current server returns to service if the old one cannot start.
func checkRollbackToDamagedData(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "swap.exchanged=wait:"+gate)
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "rollback")
	awaitGateReached(t, gate)
	must(t, os.Truncate(filepath.Join(n.Datadir, fileNeededToStart[n.Engine()]), 0))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, n, 6, 3*time.Minute)
	if r.Outcome != model.Failed {
		t.Fatalf("outcome %s, want failed: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	awaitSettled(t, n)
	must(t, n.WaitReplicating(t.Context(), time.Minute))
}

// checkLossyRollbackIsRefused gives the current server data that the old one would never receive.
func checkLossyRollbackIsRefused(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ctx, primary := t.Context(), c.Node(1)
	execUnlogged(t, n, "CREATE TABLE lab.mine (id INT PRIMARY KEY)")
	requireRollbackRefused(t, n, "local-objects")
	execUnlogged(t, n, "DROP TABLE lab.mine")

	must(t, primary.ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('after it')", "FLUSH BINARY LOGS"))
	gtids, err := primary.ExecutedGTIDs(ctx)
	must(t, err)
	must(t, n.WaitExecuted(ctx, gtids, time.Minute))
	must(t, c.Node(3).WaitExecuted(ctx, gtids, time.Minute))
	must(t, lab.WaitFor(ctx, time.Minute, "the primary to purge its logs", func(ctx context.Context) (bool, string) {
		logs, err := primary.QueryRows(ctx, "SHOW BINARY LOGS")
		if err == nil && len(logs) > 1 {
			err = primary.ExecSQL(ctx, "PURGE BINARY LOGS TO '"+logs[len(logs)-1]["Log_name"]+"'")
		}
		return err == nil && len(logs) == 1, "there are more"
	}))
	requireRollbackRefused(t, n, "retention")

	must(t, n.ExecSQL(ctx, onReplica(n, "INSERT INTO lab.faults (id, note) VALUES (987654321, 'here alone')")...))
	requireRollbackRefused(t, n, "errant")
}
