//go:build proof

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestWipeFirst rebuilds a replica that has no space for its old data. That is refused if another replica is broken, or
// if data exists only on this one. If the sidecar is killed before the wipe, the old data returns to service. If it is
// killed between the wipe and the deletion, or during the clone, the node is rebuilt automatically. No server may ever
// run without data, or be writable.
func TestWipeFirst(t *testing.T) { onEngines(t, wipeFirst) }

func wipeFirst(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.mode": "observe", "policy.systemic_window": "3s"})
	n, other := c.Node(2), c.Node(3)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	checkStricterWipeGuards(t, c, n, other)
	closed := watchNeverWritable(t, n)
	injectFault(t, c, n, "row-missing")
	awaitClass(t, n, state.ClassDivergent)
	if code, said := runResilver(t, n, "plan", "--wipe-first"); code != 0 || !strings.Contains(said, "wipe-first") || !strings.Contains(said, "after wiping the datadir") {
		t.Errorf("plan --wipe-first: exit code %d: %s", code, said)
	}

	// Killed where everything leads back: the old data are in service again.
	for i, point := range []string{"wipe.begin", "wipe.closed", "wipe.ending"} {
		killSidecarDuringWipe(t, c, n, point)
		if r := awaitRebuildEnd(t, n, i+1, 2*time.Minute); r.Outcome != model.Cancelled {
			t.Fatalf("killed at %s: outcome %s: %s", point, r.Outcome, r.Error)
		}
		awaitSettled(t, n)
		before.requireUntouched(t, n)
		requireAccessSettings(t, n, replicaAccessSettings)
		requireReleasedToManager(t, n)
		requireNoDeletionPending(t, n)
	}

	// From the exchange on it leads forward; nobody starts a server on nothing.
	killSidecarDuringWipe(t, c, n, "wipe.exchanged")
	r := awaitRebuildEnd(t, n, 4, 2*time.Minute)
	if r.Outcome != model.Cancelled {
		t.Fatalf("killed at wipe.exchanged: outcome %s: %s", r.Outcome, r.Error)
	}
	awaitSettled(t, n)
	requireWiped(t, n)
	requireWipeReported(t, n)
	requireManualStartFails(t, n)
	requireNoDeletionPending(t, n)
	if _, err := os.Stat(filepath.Join(n.Datadir, "resilver.no-start")); err != nil {
		t.Fatal(err)
	}
	requireNoNewRebuild(t, c, startedRebuilds(t, c), brokenFor+2*time.Second) // policy.mode is observe

	// As it goes on by itself: killed in the middle of the copy.
	must(t, n.SetConfig(map[string]string{"policy.mode": "heal"}))
	killSidecarDuringTransfer(t, n)
	requireWiped(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	if r := awaitRebuildEnd(t, n, 5, 2*time.Minute); r.Outcome != model.Cancelled || r.Trigger != "auto" {
		t.Fatalf("killed in the copy: %s, outcome %s: %s", r.Trigger, r.Outcome, r.Error)
	}
	awaitHealed(t, n, 6)
	awaitSettled(t, n)
	closed()
	stopLoad()
	before.requirePreserved(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	requireNoDeletionPending(t, n)
	requireNotWiped(t, n)
	requireEqualData(t, c)

	checkUninterruptedWipe(t, c, n)
	checkBadCloneAfterWipe(t, c, n)

	must(t, n.ExecSQL(t.Context(), onReplica(n, "INSERT INTO lab.faults (note) VALUES ('nobody else has this')")...))
	requireWipeRefused(t, n, "errant transactions that would be lost")
}

// checkUninterruptedWipe checks that a single rebuild wipes and heals the node.
func checkUninterruptedWipe(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.SetConfig(map[string]string{"policy.mode": "observe"}))
	restartSidecar(t, c, n)
	awaitServerFactsSaved(t, n)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	closed := watchNeverWritable(t, n)
	injectFault(t, c, n, "row-missing")
	awaitClass(t, n, state.ClassDivergent)
	if code, said := runResilver(t, n, slices.Concat(wipeArgs, []string{"--follow"})...); code != 0 {
		t.Errorf("rebuild --wipe-first --follow: exit code %d: %s", code, said)
	}
	r := awaitHealed(t, n, 7)
	awaitSettled(t, n)
	closed()
	stopLoad()
	names := []state.Step{}
	for _, s := range r.Steps {
		names = append(names, s.Name)
	}
	if i := slices.Index(names, state.StepWipe); i < 0 || slices.Index(names, state.StepStage) != i+1 {
		t.Errorf("steps %v", names)
	}
	if r.OutageSeconds == nil || r.By == "" {
		t.Errorf("outage %v, by %q", r.OutageSeconds, r.By)
	}
	before.requirePreserved(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	requireNoDeletionPending(t, n)
	requireNotWiped(t, n)
	requireEqualData(t, c)
}

// checkWipeWithSeveralRenames creates the node's nth record and the next two. If the sidecar is killed between two
// renames, the old data returns. If it is killed after the last, no server can start until the node has been cloned
// automatically.
func checkWipeWithSeveralRenames(t *testing.T, c *lab.Cluster, n *lab.Node, nth int) {
	t.Helper()
	before := identityOf(t, n)
	killSidecarDuringWipe(t, c, n, "wipe.moving")
	if r := awaitRebuildEnd(t, n, nth, 2*time.Minute); r.Outcome != model.Cancelled {
		t.Fatalf("killed between two renames: outcome %s: %s", r.Outcome, r.Error)
	}
	awaitSettled(t, n)
	before.requireUntouched(t, n)

	wipeUntilKilled(t, c, n, "wipe.removing")
	requireManualStartFails(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	wiped := awaitRebuildEnd(t, n, nth+1, 2*time.Minute)
	// With the breaker closed any earlier, an automatic rebuild could take the lease before the wipe.
	requireExitCode(t, n, 0, "ack")
	filled := awaitHealed(t, n, nth+2)
	awaitSettled(t, n)
	requireNotWiped(t, n)
	requireEqualData(t, c)
	must(t, filepath.WalkDir(filepath.Dir(n.Datadir), func(path string, _ os.DirEntry, _ error) error {
		if name := filepath.Base(path); name == wiped.ID || name == filled.ID {
			t.Errorf("%s is left", path)
		}
		return nil
	}))
}

// killSidecarDuringTransfer kills the sidecar while the clone is being received.
func killSidecarDuringTransfer(t *testing.T, n *lab.Node) {
	t.Helper()
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
	awaitGateReached(t, gate)
	must(t, os.WriteFile(gate, nil, 0o644))
	must(t, lab.WaitFor(t.Context(), time.Minute, "the copy to come in", func(context.Context) (bool, string) {
		return exists(filepath.Join(stagingArea(t, n), "new")) || exists(filepath.Join(stagingArea(t, n), "scratch")), "nothing is there"
	}))
	must(t, n.Kill(t.Context(), sidecarProgram))
}

// wipeArgs request a wipe regardless of the rate limits.
var wipeArgs = []string{"rebuild", "--wipe-first", "--override", "budget-node", "--override", "budget-cluster", "--override", "cooldown", "--override", "breaker"}

// checkBadCloneAfterWipe kills the sidecar while the old data is deleted, and lets the clone fail to start. With
// nothing to roll back to, the clone is discarded and an operator is alerted. After `resilver ack`, the next clone
// starts automatically.
func checkBadCloneAfterWipe(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.SetConfig(map[string]string{"policy.mode": "heal"}))
	awaitServerFactsSaved(t, n)
	before := identityOf(t, n)
	wipeUntilKilled(t, c, n, "wipe.removing")
	gate := filepath.Join(t.TempDir(), "go-on")
	n.SetSidecarEnv("RESILVER_FAILPOINT=swap.exchanged=wait:" + gate)
	must(t, n.StartSidecar())
	closed := watchNeverWritableOnceStarted(t, n)
	awaitGateReached(t, gate)
	must(t, os.Truncate(filepath.Join(n.Datadir, fileNeededToStart[n.Engine()]), 0))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, n, 9, 3*time.Minute)
	if r.Outcome != model.Failed || !strings.Contains(r.Error, "has no data since") {
		t.Fatalf("spoilt copy: outcome %s: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	awaitRefusal(t, n, "breaker", time.Minute)
	requireExitCode(t, n, 0, "ack")
	awaitHealed(t, n, 10)
	awaitSettled(t, n)
	closed()
	before.requirePreserved(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	requireNoDeletionPending(t, n)
	requireNotWiped(t, n)
	requireEqualData(t, c)
}

// watchNeverWritableOnceStarted is watchNeverWritable for a server that is down now.
func watchNeverWritableOnceStarted(t *testing.T, n *lab.Node) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var done sync.WaitGroup
	answered, open := 0, 0
	done.Go(func() {
		for ctx.Err() == nil {
			if v, err := n.QueryValue(ctx, "SELECT @@global.read_only"); err == nil {
				answered++
				if v != "1" {
					open++
				}
			}
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Millisecond):
			}
		}
	})
	stop = sync.OnceFunc(func() {
		cancel()
		done.Wait()
		if open > 0 || answered < 10 {
			t.Errorf("%s: %d of %d polls saw read_only=0", n.Name, open, answered)
		}
	})
	t.Cleanup(stop)
	return stop
}

// killSidecarDuringWipe kills the sidecar at a point of a wipe, and restarts it.
func killSidecarDuringWipe(t *testing.T, c *lab.Cluster, n *lab.Node, point string) {
	t.Helper()
	wipeUntilKilled(t, c, n, point)
	if point == "wipe.exchanged" {
		requireWiped(t, n)
	}
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
}

func wipeUntilKilled(t *testing.T, c *lab.Cluster, n *lab.Node, point string) {
	t.Helper()
	restartWithFailpoint(t, n, point+"=kill")
	awaitMembership(t, c)
	awaitServerFactsSaved(t, n)
	requireExitCode(t, n, 0, wipeArgs...)
	awaitSidecarExit(t, n)
}

// requireWiped checks that the data is gone, and that nothing starts a server.
func requireWiped(t *testing.T, n *lab.Node) {
	t.Helper()
	last, err := mysqld.LoadLastSeen(n.StateDir())
	must(t, err)
	if is, err := swap.IsPlaceholder(service.DataHomeDir(n.Datadir, last.Paths)); err != nil || !is {
		t.Fatalf("%s: its datadir is a placeholder: %t, %v", n.Name, is, err)
	}
	if err := boot.StartGuard(n.StateDir(), n.Datadir); err == nil {
		t.Fatalf("%s: mysqld may start on no data", n.Name)
	}
	if err := boot.StartGuard(t.TempDir(), n.Datadir); err == nil {
		t.Fatalf("%s: mysqld may start on no data where the state directory is lost", n.Name)
	}
	requireKeptDown(t, n)
}

// requireWipeReported checks that status and plan report the node as wiped.
func requireWipeReported(t *testing.T, n *lab.Node) {
	t.Helper()
	for _, args := range [][]string{{"status"}, {"plan"}} {
		want := map[string]string{"status": string(state.WipedFirst), "plan": "has no data since"}[args[0]]
		must(t, lab.WaitFor(t.Context(), time.Minute, args[0]+" to say that there are no data", func(context.Context) (bool, string) {
			code, said := runResilver(t, n, args...)
			return code == 0 && strings.Contains(said, want), said
		}))
	}
}

// requireManualStartFails starts mysqld manually, past the start guard and without authentication. It must not come up,
// and the wipe marker must remain.
func requireManualStartFails(t *testing.T, n *lab.Node) {
	t.Helper()
	last, err := mysqld.LoadLastSeen(n.StateDir())
	must(t, err)
	info, err := os.Stat(n.Datadir)
	must(t, err)
	st := info.Sys().(*syscall.Stat_t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	args := slices.Concat(last.CommandLine.Prefix[1:], last.CommandLine.Args, []string{"--skip-grant-tables", "--skip-networking", "--log-error=" + filepath.Join(stagingArea(t, n), "rehearse", "by-hand.err")})
	cmd := exec.CommandContext(ctx, last.CommandLine.Prefix[0], args...)
	cmd.Dir = "/"
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: st.Uid, Gid: st.Gid}}
	}
	said, err := cmd.CombinedOutput()
	if err == nil || ctx.Err() != nil {
		t.Fatalf("%s: mysqld came up on no data, or hung: %v: %s", n.Name, err, said)
	}
	told, readErr := os.ReadFile(filepath.Join(stagingArea(t, n), "rehearse", "by-hand.err"))
	must(t, readErr)
	// MariaDB misses the redo log that belongs to it first.
	if !strings.Contains(string(told), datadir.SystemTablespace) && !strings.Contains(string(told), "ib_logfile0 was not found") {
		t.Errorf("%s: mysqld failed for something else: %s%s", n.Name, said, told)
	}
	t.Logf("%s: mysqld on no data: %v: %s", n.Name, err, told)
	must(t, os.Remove(filepath.Join(stagingArea(t, n), "rehearse", "by-hand.err")))
	requireWiped(t, n)
}

func requireNoDeletionPending(t *testing.T, n *lab.Node) {
	t.Helper()
	for _, name := range []string{"going", "new"} {
		if exists(filepath.Join(stagingArea(t, n), name)) {
			t.Errorf("%s: %s is left in the staging area", n.Name, name)
		}
	}
	old, err := os.ReadDir(filepath.Join(stagingArea(t, n), "old"))
	must(t, err)
	if len(old) > 0 {
		t.Errorf("%s: %d entries are in quarantine, the first %s", n.Name, len(old), old[0].Name())
	}
}

func requireNotWiped(t *testing.T, n *lab.Node) {
	t.Helper()
	for _, path := range []string{filepath.Join(n.StateDir(), "wiped.json"), filepath.Join(n.StateDir(), "attach.secret"), filepath.Join(n.Datadir, "resilver.no-start")} {
		if exists(path) {
			t.Errorf("%s: %s is left", n.Name, path)
		}
	}
}

// checkStricterWipeGuards checks that a wipe is refused in cases that an ordinary rebuild allows, or that an operator
// can override.
func checkStricterWipeGuards(t *testing.T, c *lab.Cluster, n, other *lab.Node) {
	t.Helper()
	requireExitCode(t, n, 2, "rebuild", "--wipe-first", "--override", "wipe-first")
	execUnlogged(t, n, "CREATE TABLE lab.mine (id INT PRIMARY KEY)")
	requireWipeRefused(t, n, "objects that exist only on "+n.Name+" and would be lost", "--override", "local-objects")
	execUnlogged(t, n, "DROP TABLE lab.mine")
	must(t, other.Kill(t.Context(), sidecarProgram))
	requireWipeRefused(t, n, "fewer than two other nodes", "--override", "keep-serving")
	must(t, other.StartSidecar())
	awaitMembership(t, c)
	injectFault(t, c, other, "row-missing")
	awaitClass(t, other, state.ClassDivergent)
	requireWipeRefused(t, n, "fewer than two other nodes", "--override", "keep-serving")
	requireExitCode(t, other, 0, "rebuild", "--override", "keep-serving")
	awaitHealed(t, other, 1)
	awaitSettled(t, other)
}

// requireWipeRefused checks that a wipe is refused for this reason, and that nothing was touched.
func requireWipeRefused(t *testing.T, n *lab.Node, why string, args ...string) {
	t.Helper()
	dir := datadirIdentity(t, n)
	must(t, lab.WaitFor(t.Context(), time.Minute, "a refusal for "+why, func(context.Context) (bool, string) {
		code, said := runResilver(t, n, append([]string{"rebuild", "--wipe-first"}, args...)...)
		return code == 3 && strings.Contains(said, "wipe-first") && strings.Contains(said, why), said
	}))
	if now := datadirIdentity(t, n); now != dir || n.PID(lab.Mysqld) == 0 {
		t.Fatalf("refused for %s, and its data were touched", why)
	}
}
