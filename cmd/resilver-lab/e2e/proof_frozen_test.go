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

// TestFrozenInStop: a mysqld that hangs when its copy is ready, before anything
// was closed, is let be at once, and another replica is rebuilt meanwhile. So
// is one whose sidecar is locked out.
func TestFrozenInStop(t *testing.T) { onEngines(t, frozenInStop) }

func frozenInStop(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "policy.systemic_window": "3s"})
	n, other := c.Node(2), c.Node(3)
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "stop.begin=wait:"+gate)
	together(t, c)
	breakIt(t, c, n, "row-missing")
	reached(t, gate)
	must(t, n.Signal(lab.Mysqld, syscall.SIGSTOP))
	t.Cleanup(func() { _ = n.Signal(lab.Mysqld, syscall.SIGCONT) })
	must(t, os.WriteFile(gate, nil, 0o644))
	waitsInVain(t, n, 1, "mysqld is not responding")
	breakIt(t, c, other, "row-missing")
	r := healed(t, other, 1)
	must(t, lab.WaitFor(t.Context(), 10*time.Second, "policy.systemic_window to be over", func(context.Context) (bool, string) {
		return time.Since(r.Started.Time) > 4*time.Second, ""
	}))
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	must(t, n.Signal(lab.Mysqld, syscall.SIGCONT))
	before.untouched(t, n)
	doors(t, n, replicaDoors)

	gate = filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "stop.begin=wait:"+gate)
	reached(t, gate)
	sneakSQL(t, n, "ALTER USER resilver@localhost ACCOUNT LOCK")
	hangUp(t, n)
	must(t, os.WriteFile(gate, nil, 0o644))
	waits(t, n, "safety check server")
	cli(t, n, 0, "pause", "--reason", "to be looked at")
	sneakSQL(t, n, "ALTER USER resilver@localhost ACCOUNT UNLOCK")
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	before.untouched(t, n)
	doors(t, n, replicaDoors)
	n.Env()
	restart(t, c, n)
	cli(t, n, 0, "resume")
	healed(t, n, 2)
	before.unchanged(t, n)
	equal(t, c)
}

// hangUp ends the sidecar's sessions with its server.
func hangUp(t *testing.T, n *lab.Node) {
	t.Helper()
	sessions, err := n.Rows(t.Context(), "SELECT id FROM information_schema.processlist WHERE user='resilver'")
	must(t, err)
	for _, s := range sessions {
		for _, id := range s {
			_ = n.SQL(t.Context(), "KILL "+id) // it may have ended by itself
		}
	}
}

// TestFrozenInWipe: a mysqld that hangs when it was closed to be wiped. It must
// be opened again, which takes as long as it hangs: an operator is called, and can
// let others be rebuilt meanwhile.
func TestFrozenInWipe(t *testing.T) { onEngines(t, frozenInWipe) }

func frozenInWipe(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.mode": "observe", "lease.ttl": "10s", "lease.critical_max": "20s", "verify.stall": "10s"})
	n := c.Node(2)
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "wipe.closed=wait:"+gate)
	together(t, c)
	known(t, n)
	breakIt(t, c, n, "row-missing")
	diagnosed(t, n, state.ClassDivergent)
	cli(t, n, 0, wipeNow...)
	reached(t, gate)
	must(t, n.Signal(lab.Mysqld, syscall.SIGSTOP))
	t.Cleanup(func() { _ = n.Signal(lab.Mysqld, syscall.SIGCONT) })
	must(t, os.WriteFile(gate, nil, 0o644))
	breaker(t, c.Node(1), true, 2*time.Minute)
	cli(t, c.Node(1), 0, "ack")
	breaker(t, c.Node(1), false, 10*time.Second)
	if r := ended(t, n, 1, time.Minute); r.Outcome != model.Failed || !strings.Contains(r.Error, "ack") {
		t.Errorf("outcome %s: %s", r.Outcome, r.Error)
	}
	must(t, n.Signal(lab.Mysqld, syscall.SIGCONT)) // and the rebuild completes its record
	settled(t, n)
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	before.untouched(t, n)
	doors(t, n, replicaDoors)
	nothingGoing(t, n)
	nothingWiped(t, n)
}

// breaker waits until a node sees the breaker open, or closed with the lease
// free.
func breaker(t *testing.T, n *lab.Node, open bool, within time.Duration) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), within, fmt.Sprintf("the breaker to be open: %t", open), func(ctx context.Context) (bool, string) {
		s, err := n.Status(ctx)
		if err != nil {
			return false, err.Error()
		}
		return s.Breaker.Open == open && (open || s.Lease == nil), fmt.Sprintf("%+v, lease %+v", s.Breaker, s.Lease)
	}))
}
