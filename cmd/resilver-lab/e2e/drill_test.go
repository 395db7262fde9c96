//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestDrill runs drills on a healthy replica under writes. One is killed midway, one yields to a rebuild, and one fails
// without changing anything. None leaves files in the log, redo and undo directories. A backup must start as a server
// with its donor's data.
func TestDrill(t *testing.T) { onEngines(t, drill) }

func drill(t *testing.T, engine string) {
	c := upWithSplitLayout(t, engine, map[string]string{"policy.cooldown": "1h", "policy.budget": "{node_per_day: 1, cluster_per_hour: 1}"})
	db2, n := c.Node(2), c.Node(3)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	stopPolls := watchUndisturbed(t, n)

	scheduled := engine == lab.MySQL // which does not differ by engine, and takes its time
	if scheduled {
		scheduleDrill(t, c, n)
	} else {
		requireExitCode(t, n, 0, "drill")
	}
	r := awaitRebuildEnd(t, n, 1, 3*time.Minute)
	if r.Outcome != model.Passed || r.Trigger != state.TriggerDrill || (r.By == "policy.drill") != scheduled || r.OutageSeconds != nil || len(r.Steps) != 6 || r.Bytes == 0 {
		t.Fatalf("drill: %+v", r)
	}
	requireDrillCleanedUp(t, n)
	plan, err := n.Plan(t.Context())
	must(t, err)
	if plan.Estimate.CopySeconds == nil {
		t.Errorf("the plan has no estimate after a drill: %+v", plan.Estimate)
	}
	if code, said := runResilver(t, c.Node(1), "drill"); code != 3 || !strings.Contains(said, "not-primary") {
		t.Errorf("a drill of the primary: exit code %d: %s", code, said)
	}

	restartWithFailpoint(t, n, "rehearse.begin=kill")
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "drill")
	awaitSidecarExit(t, n)
	requireNoOrphans(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	n.SetSidecarEnv("RESILVER_FAILPOINT=stage.begin=wait:" + gate)
	must(t, n.SetConfig(map[string]string{"rebuild.deadlines": "{rehearse: 1ms}"}))
	must(t, n.StartSidecar())
	if r = awaitRebuildEnd(t, n, 2, time.Minute); r.Outcome != model.Cancelled {
		t.Errorf("killed in the middle: %s: %s", r.Outcome, r.Error)
	}
	requireDrillCleanedUp(t, n)
	awaitMembership(t, c)

	drillYieldsToRebuild(t, c, n, db2, gate)
	requireDrillCleanedUp(t, n)
	awaitMembership(t, c)
	drillFailureIsHarmless(t, n)
	requireDrillCleanedUp(t, n)
	stopLoad()
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	checkBackup(t, c, n)
	stopPolls()
	before.requireUntouched(t, n)
	requireEqualData(t, c)
}

// scheduleDrill schedules a drill for the first minute by which the sidecar can have read the schedule.
func scheduleDrill(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	at := time.Now().UTC().Add(time.Minute + 12*time.Second)
	must(t, n.SetConfig(map[string]string{"policy.drill": fmt.Sprintf("'%d %d * * *'", at.Minute(), at.Hour())}))
	restartSidecarAndRescan(t, n)
	awaitMembership(t, c)
}

// runResilver runs a command that may take as long as a clone, and returns its exit code and output.
func runResilver(t *testing.T, n *lab.Node, args ...string) (code int, said string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	stdout, stderr, code, err := n.RunResilverOutput(ctx, args...)
	must(t, err)
	return code, stdout + stderr
}

// requireDrillCleanedUp checks that a drill has left no clone, and that the lease is free.
func requireDrillCleanedUp(t *testing.T, n *lab.Node) {
	t.Helper()
	requireNoExternalLeftovers(t, n) // waits: the lease and the record come before the copy is gone
	for _, name := range []string{"new", "scratch"} {
		if _, err := os.Stat(filepath.Join(stagingArea(t, n), name)); err == nil {
			t.Errorf("%s: %s was left behind", n.Name, name)
		}
	}
	must(t, lab.WaitFor(t.Context(), 10*time.Second, "the lease to be free", func(ctx context.Context) (bool, string) {
		s, err := n.Status(ctx)
		return err == nil && s.Lease == nil, fmt.Sprint(s.Lease, err)
	}))
}

// drillYieldsToRebuild breaks a replica while another one runs a drill, which must release the lease at once. The drill
// must not count against budgets or the cooldown.
func drillYieldsToRebuild(t *testing.T, c *lab.Cluster, n, broken *lab.Node, gate string) {
	t.Helper()
	requireExitCode(t, n, 0, "drill")
	awaitGateReached(t, gate)
	injectFault(t, c, broken, "row-missing")
	must(t, lab.WaitFor(t.Context(), time.Minute, "the drill to give way", func(context.Context) (bool, string) {
		b, err := os.ReadFile(n.SidecarLog())
		return err == nil && strings.Contains(string(b), "cancelling the drill for higher-priority work"), fmt.Sprint(err)
	}))
	must(t, os.WriteFile(gate, nil, 0o644))
	if r := awaitRebuildEnd(t, n, 3, time.Minute); r.Outcome != model.Cancelled || !strings.Contains(r.Error, broken.Name+" is divergent") {
		t.Errorf("the drill: %s: %s", r.Outcome, r.Error)
	}
	awaitHealed(t, broken, 1)
}

// drillFailureIsHarmless checks that a failed drill is reported and has no other effect.
func drillFailureIsHarmless(t *testing.T, n *lab.Node) {
	t.Helper()
	code, said := runResilver(t, n, "drill", "--follow")
	r := awaitRebuildEnd(t, n, 4, time.Minute)
	if code != 1 || r.Outcome != model.Failed || !strings.Contains(r.Error, "timed out after 1ms") {
		t.Errorf("exit code %d, %s: %s: %s", code, r.Outcome, r.Error, said)
	}
	s, err := n.Status(t.Context())
	must(t, err)
	for _, node := range s.Nodes {
		if node.Name == n.Name && (node.Drill == nil || node.Drill.Outcome != model.Failed || node.Health != state.HealthHealthy) {
			t.Errorf("status shows %s, drill %+v", node.Health, node.Drill)
		}
	}
	if s.Breaker.Open {
		t.Errorf("the breaker is open: %s", s.Breaker.Reason)
	}
}

// watchUndisturbed polls a replica until stop is called. It must stay the same process on the same datadir, keep
// responding and replicating, and keep its read-only settings.
func watchUndisturbed(t *testing.T, n *lab.Node) (stop func()) {
	t.Helper()
	look := func() string {
		s, err := n.ReplicaStatus(t.Context())
		if err != nil {
			return err.Error()
		}
		doors, err := n.QueryValue(t.Context(), accessSettingsQuery[n.Engine()])
		info, statErr := os.Stat(n.Datadir)
		if err := errors.Join(err, statErr); err != nil {
			return err.Error()
		}
		return fmt.Sprintln("pid", n.PID(lab.Mysqld), "inode", info.Sys().(*syscall.Stat_t).Ino, "doors", doors,
			"source", s["Source_Host"], s["Source_Port"], "threads", s["Replica_IO_Running"], s["Replica_SQL_Running"])
	}
	want := look()
	t.Logf("%s: %s", n.Name, want)
	end := make(chan struct{})
	var done sync.WaitGroup
	polls := 0
	done.Go(func() {
		for {
			select {
			case <-end:
				return
			case <-time.After(20 * time.Millisecond):
			}
			if polls++; t.Context().Err() == nil {
				if now := look(); now != want {
					t.Errorf("%s: seen at poll %d: %s", n.Name, polls, now)
					return
				}
			}
		}
	})
	var once sync.Once
	stop = func() {
		once.Do(func() {
			close(end)
			done.Wait()
			t.Logf("%s: %d polls", n.Name, polls)
			if polls < 100 {
				t.Errorf("only %d polls", polls)
			}
		})
	}
	t.Cleanup(stop)
	return stop
}
