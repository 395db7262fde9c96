//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// TestSlowTestStart lets the temporary mysqld start and recover in small portions for more than five minutes, with
// the default limits. `status` shows its progress, and the rebuild succeeds. Only CLONE leaves redo for the test-start.
func TestSlowTestStart(t *testing.T) {
	const (
		duration = 5*time.Minute + 15*time.Second
		pause    = 45 * time.Second
		portion  = 600 << 10
	)
	c := upOn(t, lab.MySQL, map[string]string{"donor.max_rate": "16MiB"})
	n := c.Node(2)
	stopLoad := startLoad(t, c)
	server := freezeTestStart(t, c, n)
	stopLoad()

	var activities []string
	for began := time.Now(); time.Since(began) < duration; {
		server.runFor(t, portion)
		time.Sleep(pause)

		self, err := n.OwnStatus(t.Context())
		must(t, err)
		if self.Rebuild == nil || !strings.HasPrefix(self.Rebuild.Activity, "startup and recovery") {
			t.Fatalf("after %s the clone is not recovering: %+v", time.Since(began), self.Rebuild)
		}
		t.Log(self.Rebuild.Activity)
		_, amount, _ := strings.Cut(self.Rebuild.Activity, ", ")
		activities = append(activities, amount)
	}
	if activities[0] == activities[len(activities)-1] {
		t.Errorf("the progress does not move: %q", activities)
	}
	if _, said := runResilver(t, c.Node(1), "status"); !strings.Contains(said, "startup and recovery") {
		t.Errorf("status on another node does not show the recovery:\n%s", said)
	}

	must(t, server.handle.Signal(syscall.SIGCONT))
	awaitHealed(t, n, 1)
	requireEqualData(t, c)
}

// TestFrozenTestStart freezes the temporary mysqld. The rebuild fails after rebuild.stall_timeout, and the live server
// is untouched.
func TestFrozenTestStart(t *testing.T) { onEngines(t, frozenTestStart) }

func frozenTestStart(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"rebuild.stall_timeout": "10s"})
	n := c.Node(2)
	before := identityOf(t, n)
	server := freezeTestStart(t, c, n)

	r := awaitRebuildEnd(t, n, 1, time.Minute)
	t.Logf("%s: %s", r.Outcome, r.Error)
	if r.Outcome != model.Failed || !strings.Contains(r.Error, "startup and recovery made no progress for 10s") {
		t.Errorf("outcome %s: %s", r.Outcome, r.Error)
	}
	if server.handle.CheckExists() == nil {
		t.Error("the temporary mysqld still exists")
	}
	before.requireUntouched(t, n)
}

// frozenServer is a temporary mysqld that has received SIGSTOP.
type frozenServer struct {
	pid    int
	handle proc.Handle
}

var testStartPID = regexp.MustCompile(`temporary mysqld started.*rehearsal\W+pid\W+(\d+)`)

// freezeTestStart breaks n, and freezes the temporary mysqld of its test-start as soon as that exists.
func freezeTestStart(t *testing.T, c *lab.Cluster, n *lab.Node) frozenServer {
	t.Helper()
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "rehearse.begin=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	must(t, os.WriteFile(gate, nil, 0o644))

	var server frozenServer
	spinUntil(t, "the temporary mysqld to start", func() bool {
		log, err := os.ReadFile(n.SidecarLog())
		must(t, err)
		if match := testStartPID.FindSubmatch(log); match != nil {
			server.pid, _ = strconv.Atoi(string(match[1]))
		}
		return server.pid != 0
	})

	var err error
	server.handle, err = proc.Open(server.pid)
	must(t, err)
	t.Cleanup(func() { _ = server.handle.Close() })
	must(t, server.handle.Signal(syscall.SIGSTOP))
	return server
}

// runFor lets the server run until it has read or written that many bytes.
func (s frozenServer) runFor(t *testing.T, bytes uint64) {
	t.Helper()
	process, err := procfs.NewProc(s.pid)
	must(t, err)
	done := func() uint64 {
		counters, err := process.IO()
		must(t, err)
		return counters.RChar + counters.WChar
	}

	target := done() + bytes
	must(t, s.handle.Signal(syscall.SIGCONT))
	spinUntil(t, "the temporary mysqld to work", func() bool { return done() >= target })
	must(t, s.handle.Signal(syscall.SIGSTOP))
}

// spinUntil polls much more often than lab.WaitFor, because a small server starts within a second.
func spinUntil(t *testing.T, what string, done func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	for !done() {
		if ctx.Err() != nil {
			t.Fatalf("timed out waiting for %s", what)
		}
		time.Sleep(200 * time.Microsecond)
	}
}

// TestRecoveryOfMuchRedo writes enough during a clone that its recovery gets more than the smallest buffer pool.
func TestRecoveryOfMuchRedo(t *testing.T) { onEngines(t, recoveryOfMuchRedo) }

func recoveryOfMuchRedo(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"donor.max_rate": "4MiB"})
	primary, n := c.Node(1), c.Node(2)
	must(t, primary.ExecSQL(t.Context(), "CREATE DATABASE redo", "CREATE TABLE redo.t (id INT PRIMARY KEY, v LONGBLOB)"))
	injectFault(t, c, n, "row-missing")
	awaitBytesCopied(t, n)

	for id := range 16 {
		must(t, primary.ExecSQL(t.Context(), fmt.Sprintf("INSERT INTO redo.t VALUES (%d, REPEAT('a', 1 << 20))", id)))
	}

	// CLONE copies the changed pages at its end, and needs redo only for the changes during that phase.
	for turn := 0; engine == lab.MySQL; turn++ {
		self, err := n.OwnStatus(t.Context())
		must(t, err)
		if self.Rebuild == nil || self.Rebuild.Step != state.StepStage {
			break
		}
		must(t, primary.ExecSQL(t.Context(), fmt.Sprintf("UPDATE redo.t SET v = REPEAT('%d', 1 << 20) WHERE id = 0", turn%10)))
		time.Sleep(200 * time.Millisecond)
	}
	awaitHealed(t, n, 1)
	requireEqualData(t, c)

	log, err := os.ReadFile(n.SidecarLog())
	must(t, err)
	line := regexp.MustCompile(`memory available for recovering the clone.*`).Find(log)
	t.Logf("%s", line)
	if line == nil {
		t.Error("the recovery did not ask for more memory")
	}
}
