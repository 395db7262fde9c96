//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestRollbackWhenCloneDoesNotStart checks that the old server returns to service with its own data, that the circuit
// breaker opens, and that the next rebuild waits for `resilver ack`. It then tests manual rollbacks.
func TestRollbackWhenCloneDoesNotStart(t *testing.T) { onEngines(t, rollbackWhenCloneDoesNotStart) }

func rollbackWhenCloneDoesNotStart(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "rebuild.deadlines": "{start: 1m}"})
	n := c.Node(2)
	requireRollbackRefused(t, n, "old-datadir")
	requireRollbackRefused(t, c.Node(1), "not-primary")
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "swap.exchanged=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	must(t, os.Truncate(filepath.Join(n.Datadir, fileNeededToStart[engine]), 0))
	must(t, os.WriteFile(gate, nil, 0o644))

	r := awaitRebuildEnd(t, n, 1, 4*time.Minute)
	if r.Outcome != model.RolledBack {
		t.Fatalf("outcome %s, want rolled-back: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	if !strings.Contains(r.Error, "; mysqld logged: ") {
		t.Error("history has none of the new server's own words")
	}
	before.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	awaitRefusal(t, n, "breaker", time.Minute)
	n.SetSidecarEnv()
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StartSidecar())
	awaitMembership(t, c)
	awaitRefusal(t, n, "breaker", time.Minute)
	requireExitCode(t, c.Node(1), 0, "ack")
	r = awaitHealed(t, n, 2)
	before.requirePreserved(t, n)
	requireEqualData(t, c)
	checkManualRollback(t, c, n, before, r)
}

// TestSidecarTerminatedInStopStep terminates the sidecar, as systemd would, while the old server is offline. This
// sidecar or the next one must bring the replica back.
func TestSidecarTerminatedInStopStep(t *testing.T) { onEngines(t, sidecarTerminatedInStopStep) }

func sidecarTerminatedInStopStep(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	n := c.Node(3)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stop.closed=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	must(t, n.Signal(lab.Sidecar, syscall.SIGTERM))
	must(t, os.WriteFile(gate, nil, 0o644))
	awaitSidecarExit(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "db3 to be healed", func(ctx context.Context) (bool, string) {
		rs, err := endedRebuilds(ctx, n, n.Name)
		return err == nil && len(rs) > 0 && rs[0].Outcome == model.Healed, describeNode(ctx, n)
	}))
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	stopLoad()
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}

// TestServerDiesAfterTheSwap kills mysqld on the new data, before it is attached and during verification. Its service
// manager restarts it, and the rebuild continues.
func TestServerDiesAfterTheSwap(t *testing.T) { onEngines(t, serverDiesAfterTheSwap) }

func serverDiesAfterTheSwap(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	for i, point := range []string{"start.end", "verify.begin"} {
		before := identityOf(t, n)
		gate := filepath.Join(t.TempDir(), "go-on")
		restartWithFailpoint(t, n, point+"=wait:"+gate)
		awaitMembership(t, c)
		injectFault(t, c, n, "duplicate-key")
		awaitGateReached(t, gate)
		must(t, n.Kill(t.Context(), lab.Mysqld))
		must(t, os.WriteFile(gate, nil, 0o644))
		r := awaitHealed(t, n, i+1)
		before.requirePreserved(t, n)
		requireQuarantined(t, n, before, r.ID)
	}
	requireEqualData(t, c)
}

// TestDonorSidecarDiesDuringClone checks that the clone is abandoned, the node is untouched, and another donor is used
// next.
func TestDonorSidecarDiesDuringClone(t *testing.T) { onEngines(t, donorSidecarDiesDuringClone) }

func donorSidecarDiesDuringClone(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "donor.max_rate": "4MiB", "rebuild.stall_timeout": "10s"})
	db2, db3 := c.Node(2), c.Node(3)
	before := identityOf(t, db2)
	injectFault(t, c, db2, "row-missing")
	awaitStep(t, db2, state.StepStage, time.Minute)
	awaitBytesCopied(t, db2)
	must(t, db3.Kill(t.Context(), lab.Sidecar))
	r := awaitRebuildEnd(t, db2, 1, 3*time.Minute)
	if r.Outcome != model.Cancelled && r.Outcome != model.Failed || !strings.Contains(r.Error, "stall") && !strings.Contains(r.Error, "donor") {
		t.Errorf("outcome %s: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	before.requireUntouched(t, db2)
	if r := awaitHealed(t, db2, 2); r.Donor != "db1" {
		t.Errorf("healed from %s, want the primary as the last resort", r.Donor)
	}
	must(t, db3.StartSidecar())
	awaitMembership(t, c)
	requireEqualData(t, c)
}

// TestInvariant12CloneThatCannotReplicateFails checks that the new server stays offline, the rebuild fails, the circuit
// breaker opens, and the old data is in quarantine. After the cause is fixed, a manual rebuild succeeds.
func TestInvariant12CloneThatCannotReplicateFails(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s", "verify.stall": "10s"})
	n := c.Node(2)
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "start.end=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	// Connections that are open stay open: the other replica goes on.
	must(t, c.Node(1).ExecSQL(t.Context(), "ALTER USER repl@'%' ACCOUNT LOCK"))
	must(t, os.WriteFile(gate, nil, 0o644))

	r := awaitRebuildEnd(t, n, 1, 2*time.Minute)
	if r.Outcome != model.Failed {
		t.Fatalf("outcome %s, want failed: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	requireQuarantined(t, n, before, r.ID)
	v, err := n.QueryValue(t.Context(), "SELECT CONCAT(@@read_only, @@super_read_only, @@offline_mode)")
	must(t, err)
	if v != "111" {
		t.Errorf("read_only, super_read_only, offline_mode are %s: a copy that does not replicate is open to clients", v)
	}
	_, stderr, code, err := n.RunResilverOutput(t.Context(), "rebuild")
	must(t, err)
	if code != 3 {
		t.Errorf("rebuild beside an open breaker: exit code %d, want 3: %s", code, stderr)
	}

	must(t, c.Node(1).ExecSQL(t.Context(), "ALTER USER repl@'%' ACCOUNT UNLOCK"))
	must(t, n.ExecSQL(t.Context(), "START REPLICA"))
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	must(t, lab.WaitFor(t.Context(), time.Minute, "status to say that it is left closed", func(ctx context.Context) (bool, string) {
		s, err := c.Node(1).Status(ctx)
		for _, node := range s.Nodes {
			if node.Name == n.Name {
				return node.Health == state.HealthBroken && node.Reason == state.LeftOffline, fmt.Sprint(node.Health, node.Reason)
			}
		}
		return false, fmt.Sprint(err)
	}))
	// Beside the open breaker a person goes back, and forward again to the
	// copy, which is as closed as it was left.
	for i, want := range []string{"110", "111"} {
		requireExitCode(t, n, 0, "rollback", "--follow")
		awaitRollback(t, n, i+2)
		if v, err = n.QueryValue(t.Context(), "SELECT CONCAT(@@read_only, @@super_read_only, @@offline_mode)"); err != nil || v != want {
			t.Errorf("read_only, super_read_only, offline_mode are %s, want %s, %v", v, want, err)
		}
		if i == 0 {
			before.requireUntouched(t, n)
		}
	}
	before.requirePreserved(t, n)
	requireExitCode(t, c.Node(1), 0, "ack")
	requireExitCode(t, n, 0, "rebuild", "--override", "cooldown", "--follow")
	awaitHealed(t, n, 4)
	if v, err = n.QueryValue(t.Context(), "SELECT CONCAT(@@read_only, @@super_read_only, @@offline_mode)"); err != nil || v != "110" {
		t.Errorf("read_only, super_read_only, offline_mode are %s, want 110, %v", v, err)
	}
	if v, err = n.QueryValue(t.Context(), "SELECT COUNT(*) FROM performance_schema.persisted_variables"); err != nil || v != "0" {
		t.Errorf("mysqld-auto.cnf says %s settings, want none, as before, %v", v, err)
	}
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}

// TestLogsPurgedDuringClone lets the primary purge logs that the clone would need. The old server is never taken
// offline, and the next rebuild takes a newer clone.
func TestLogsPurgedDuringClone(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	primary, n := c.Node(1), c.Node(2)
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "rehearse.end=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	must(t, primary.ExecSQL(t.Context(), "INSERT INTO lab.faults (note) VALUES ('after the copy')", "FLUSH BINARY LOGS"))
	must(t, primary.PurgeLogs(t.Context(), time.Minute))
	must(t, os.WriteFile(gate, nil, 0o644))

	r := awaitRebuildEnd(t, n, 1, 2*time.Minute)
	if r.Outcome != model.Cancelled || !strings.Contains(r.Error, "purged binary logs that the new server would need") {
		t.Errorf("outcome %s: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	before.requireUntouched(t, n)
	awaitHealed(t, n, 2)
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}
