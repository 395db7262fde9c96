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

// TestServerHangsBeforeStopStep checks that a mysqld that hangs when its clone is ready is left alone at once, and that
// another replica is rebuilt meanwhile. The same applies if its sidecar is locked out.
func TestServerHangsBeforeStopStep(t *testing.T) { onEngines(t, serverHangsBeforeStopStep) }

func serverHangsBeforeStopStep(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "policy.systemic_window": "3s"})
	n, other := c.Node(2), c.Node(3)
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stop.begin=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	must(t, n.Signal(lab.Mysqld, syscall.SIGSTOP))
	t.Cleanup(func() { _ = n.Signal(lab.Mysqld, syscall.SIGCONT) })
	must(t, os.WriteFile(gate, nil, 0o644))
	cancelWaitingClone(t, n, 1, "mysqld is not responding")
	injectFault(t, c, other, "row-missing")
	r := awaitHealed(t, other, 1)
	must(t, lab.WaitFor(t.Context(), 10*time.Second, "policy.systemic_window to be over", func(context.Context) (bool, string) {
		return time.Since(r.Started.Time) > 4*time.Second, ""
	}))
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	must(t, n.Signal(lab.Mysqld, syscall.SIGCONT))
	before.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)

	gate = filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stop.begin=wait:"+gate)
	awaitGateReached(t, gate)
	execUnlogged(t, n, "ALTER USER resilver@localhost ACCOUNT LOCK")
	killSidecarConnections(t, n)
	must(t, os.WriteFile(gate, nil, 0o644))
	awaitWaitingClone(t, n, "safety check server")
	requireExitCode(t, n, 0, "pause", "--reason", "to be looked at")
	execUnlogged(t, n, "ALTER USER resilver@localhost ACCOUNT UNLOCK")
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	before.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	n.SetSidecarEnv()
	restartSidecar(t, c, n)
	requireExitCode(t, n, 0, "resume")
	awaitHealed(t, n, 2)
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}

// killSidecarConnections kills the sidecar's sessions on its server.
func killSidecarConnections(t *testing.T, n *lab.Node) {
	t.Helper()
	sessions, err := n.QueryRows(t.Context(), "SELECT id FROM information_schema.processlist WHERE user='resilver'")
	must(t, err)
	for _, s := range sessions {
		for _, id := range s {
			_ = n.ExecSQL(t.Context(), "KILL "+id) // it may have ended by itself
		}
	}
}

// TestServerHangsInWipeStep lets mysqld hang after it was taken offline for a wipe. It cannot be brought online while
// it hangs, so an operator is alerted, who can let other nodes be rebuilt meanwhile.
func TestServerHangsInWipeStep(t *testing.T) { onEngines(t, serverHangsInWipeStep) }

func serverHangsInWipeStep(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.mode": "observe", "lease.ttl": "10s", "lease.critical_max": "20s", "verify.stall": "10s"})
	n := c.Node(2)
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "wipe.closed=wait:"+gate)
	awaitMembership(t, c)
	awaitServerFactsSaved(t, n)
	injectFault(t, c, n, "row-missing")
	awaitClass(t, n, state.ClassDivergent)
	requireExitCode(t, n, 0, wipeArgs...)
	awaitGateReached(t, gate)
	must(t, n.Signal(lab.Mysqld, syscall.SIGSTOP))
	t.Cleanup(func() { _ = n.Signal(lab.Mysqld, syscall.SIGCONT) })
	must(t, os.WriteFile(gate, nil, 0o644))
	awaitBreaker(t, c.Node(1), true, 2*time.Minute)
	requireExitCode(t, c.Node(1), 0, "ack")
	awaitBreaker(t, c.Node(1), false, 10*time.Second)
	if r := awaitRebuildEnd(t, n, 1, time.Minute); r.Outcome != model.Failed || !strings.Contains(r.Error, "ack") {
		t.Errorf("outcome %s: %s", r.Outcome, r.Error)
	}
	must(t, n.Signal(lab.Mysqld, syscall.SIGCONT)) // and the rebuild completes its record
	awaitSettled(t, n)
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	before.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	requireNoDeletionPending(t, n)
	requireNotWiped(t, n)
}

// awaitBreaker waits until a node sees the circuit breaker open, or closed with the lease free.
func awaitBreaker(t *testing.T, n *lab.Node, open bool, within time.Duration) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), within, fmt.Sprintf("the breaker to be open: %t", open), func(ctx context.Context) (bool, string) {
		s, err := n.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		return s.Breaker.Open == open && (open || s.Lease == nil), fmt.Sprintf("%+v, lease %+v", s.Breaker, s.Lease)
	}))
}
