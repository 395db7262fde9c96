//go:build proof

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestDiskFullAtEveryStep keeps the disk with the datadir, staging area and state directory full, including root's
// reserve, from the start of a step. Before `stop`, the rebuild fails with a one-line reason, and the replica keeps
// serving its old data. From `stop` on, it heals once there is space, or serves its old data. The journal is valid
// throughout. The seed assigns each step to one engine.
func TestDiskFullAtEveryStep(t *testing.T) { onEngines(t, fullAtSteps) }

var stepsAfterClone = []struct {
	step   state.Step
	engine string // with an odd seed the other one
	before bool   // `stop`
}{
	{state.StepPrepare, lab.MariaDB, true},
	{state.StepChown, lab.MySQL, true},
	{state.StepTestStart, lab.MySQL, true},
	{state.StepStop, lab.MySQL, false},
	{state.StepSwap, lab.MariaDB, false},
	{state.StepStart, lab.MariaDB, false},
	{state.StepAttach, lab.MariaDB, false},
	{state.StepVerify, lab.MySQL, false},
}

func fullAtSteps(t *testing.T, engine string) {
	c := upWith(t, lab.Options{Engine: engine, DataMB: 5, SidecarConfig: map[string]string{"policy.mode": "observe", "rebuild.min_free": "0", "quarantine.keep": "1s"}})
	n, gates := c.Node(2), t.TempDir()
	moveToOwnDisk(t, n)
	gate := func(s state.Step) string { return filepath.Join(gates, string(s)) }
	var points []string
	for _, f := range stepsAfterClone {
		must(t, os.WriteFile(gate(f.step), nil, 0o644))
		points = append(points, string(f.step)+".begin=wait:"+gate(f.step))
	}
	restartWithFailpoint(t, n, strings.Join(points, ","))
	awaitMembership(t, c)
	startLoad(t, c)
	seed, _ := strconv.ParseUint(os.Getenv("RESILVER_SEED"), 10, 64) // an odd seed swaps the engines
	broken := false
	for _, f := range stepsAfterClone {
		if (f.engine == engine) != (seed%2 == 0) {
			continue
		}
		if !broken {
			injectFault(t, c, n, "row-missing")
		}
		ok := t.Run(string(f.step), func(t *testing.T) { broken = !rebuildWithFullDisk(t, n, gate(f.step), f.step, f.before) })
		if !ok {
			return // a cell that has failed has spoilt its cluster for the others
		}
	}
	if broken {
		code, said := rebuildNow(t, n)
		if code != 0 {
			t.Fatalf("with room again: exit code %d: %s", code, said)
		}
	}
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	requireEqualData(t, c)
}

// minFullDuration is the least time for which the disk stays full once a rebuild is past `stop`.
const minFullDuration = 10 * time.Second

// rebuildWithFullDisk runs one rebuild with a full disk from the given step on, and reports whether the replica healed.
func rebuildWithFullDisk(t *testing.T, n *lab.Node, gate string, step state.Step, before bool) bool {
	awaitRefusal(t, n, "mode", time.Minute)
	id := identityOf(t, n)
	for _, path := range []string{gate, gate + ".reached"} {
		if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}
	end := startManualRebuild(t, n)
	awaitGateReached(t, gate)
	free := keepFull(t, filepath.Dir(n.StateDir()))
	defer free()
	must(t, os.WriteFile(gate, nil, 0o644))
	began := time.Now()
	must(t, lab.WaitFor(t.Context(), time.Minute, "the rebuild to stand still or end on the full disk", func(context.Context) (bool, string) {
		j := readJournal(t, n)
		return j.Record.Outcome != "" || !before && time.Since(began) > minFullDuration, fmt.Sprintf("%s of %s", j.Step, step)
	}))
	if before {
		if now := dataIdentity(t, n); now != id.data {
			t.Errorf("the data in place are directory %d, they were %d", now, id.data)
		}
		requireAccessSettings(t, n, replicaAccessSettings)
	}
	free()
	code, said := end()
	t.Logf("full from %s on: exit code %d after %.1f s: %s", step, code, time.Since(began).Seconds(), said)
	rs, err := endedRebuilds(t.Context(), n, n.Name)
	must(t, err)
	last := rs[0]
	switch {
	case last.Outcome == model.Healed && code == 0:
		must(t, n.WaitReplicating(t.Context(), time.Minute))
		id.requirePreserved(t, n)
		requireAccessSettings(t, n, replicaAccessSettings)
		return true
	case code != 1 || strings.Count(said, "\n") != 1 || last.Error == "":
		t.Errorf("exit code %d, want 1 and one line: %s", code, said)
	case before && !strings.Contains(strings.ToLower(said), "no space") && !strings.Contains(strings.ToLower(said), "disk"):
		t.Errorf("it does not say why: %s", said)
	}
	must(t, lab.WaitFor(t.Context(), time.Minute, "the old data to be in service", func(ctx context.Context) (bool, string) {
		_, err := n.ReplicaStatus(ctx)
		return err == nil, describeNode(ctx, n)
	}))
	requireServingAsBefore(t, n, id)
	// A receiver that found no room tries again after a minute; until then it
	// cannot be stopped, and the next rebuild would be cancelled.
	must(t, lab.WaitFor(t.Context(), 90*time.Second, "the receiver to go on", func(ctx context.Context) (bool, string) {
		status, err := n.ReplicaStatus(ctx)
		state := fmt.Sprint(status["Replica_IO_State"])
		return err == nil && strings.HasPrefix(state, "Waiting for ") && strings.HasSuffix(state, " to send event"), state
	}))
	return false
}

// readJournal returns the node's journal, which must be valid. A missing journal means that the rebuild has ended.
func readJournal(t *testing.T, n *lab.Node) (j journal.Journal) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(n.StateDir(), "journal.json"))
	if errors.Is(err, os.ErrNotExist) {
		j.Record.Outcome = model.Healed
		return j
	}
	must(t, err)
	must(t, json.Unmarshal(b, &j))
	return j
}

// keepFull takes every block of a file system, including root's reserve and blocks that are freed later, until free is
// called.
func keepFull(t *testing.T, disk string) (free func()) {
	t.Helper()
	dir := filepath.Join(disk, "fillers")
	must(t, os.Mkdir(dir, 0o700))
	// What is not on disk yet has no blocks yet, and is not to lose them.
	must(t, syncDisk(disk))
	must(t, growUntilFull(filepath.Join(dir, "first"), 1<<40))
	ctx, stop := context.WithCancel(t.Context())
	var done sync.WaitGroup
	var failed error
	done.Go(func() {
		for i := 0; ctx.Err() == nil && failed == nil; i++ {
			failed = growUntilFull(filepath.Join(dir, fmt.Sprint(i%100)), 1<<30)
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	var once sync.Once
	return func() {
		once.Do(func() {
			stop()
			done.Wait()
			must(t, failed)
			must(t, os.RemoveAll(dir))
			must(t, syncDisk(disk))
		})
	}
}

func syncDisk(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.Syncfs(int(d.Fd())), d.Close())
}

// growUntilFull extends a file until no block is left.
func growUntilFull(path string, most int64) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if errors.Is(err, unix.ENOSPC) {
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	at := info.Size()
	for step := most; step >= 4096; {
		switch err := unix.Fallocate(int(f.Fd()), 0, at, step); {
		case err == nil:
			at += step
		case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EFBIG):
			step /= 2
		case errors.Is(err, unix.EINTR):
		default:
			return err
		}
	}
	return nil
}
