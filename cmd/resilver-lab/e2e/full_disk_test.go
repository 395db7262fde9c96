//go:build proof

package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestDiskFillsDuringClone fills the datadir's file system, with and without rebuild.min_free to stop the clone in
// time, and then that of the state directory. Each failure is reported in one line, and the replica is untouched or
// healed. It heals once there is space again.
func TestDiskFillsDuringClone(t *testing.T) { onEngines(t, diskFillsDuringClone) }

func diskFillsDuringClone(t *testing.T, engine string) {
	if os.Geteuid() != 0 {
		t.Fatal("only root can mount a small file system to fill")
	}
	disk, state := mountSmallDisk(t, "1g"), mountSmallDisk(t, "128m")
	c := upOn(t, engine, map[string]string{"policy.mode": "observe", "donor.max_rate": "8MiB", "donor.primary": "never", "rebuild.stall_timeout": "30s"})
	n := c.Node(2)
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	moveToDisk(t, n.Datadir, disk)
	moveToDisk(t, n.StateDir(), state)
	must(t, n.StartServer(t.Context()))
	before := identityOf(t, n)
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")

	for _, full := range []struct {
		name, keep string
		leave      int64
		says       string
	}{
		{"too little stays free", "200MiB", 100 << 20, "200.0 MiB must stay free (rebuild.min_free)"},
		{"nothing is left", "0", 0, "No space left on device"},
	} {
		must(t, n.SetConfig(map[string]string{"rebuild.min_free": full.keep}))
		restartSidecar(t, c, n)
		awaitRefusal(t, n, "mode", time.Minute)
		end := startManualRebuild(t, n)
		awaitBytesCopied(t, n)
		free := fillDisk(t, disk, full.leave)
		code, said := end()
		t.Logf("%s: exit code %d: %s", full.name, code, said)
		if code != 1 || strings.Count(said, "\n") != 1 || !strings.Contains(said, full.says) {
			t.Errorf("%s: exit code %d, want 1 and one line with %q: %s", full.name, code, full.says, said)
		}
		requireServingAsBefore(t, n, before)
		if _, err := os.Stat(filepath.Join(disk, "data.resilver", "new")); err == nil {
			t.Errorf("%s: the copy was left behind", full.name)
		}
		free()
		if rs, err := endedRebuilds(t.Context(), n, n.Name); err != nil || rs[0].Outcome != model.Failed || !strings.Contains(rs[0].Error, full.says) {
			t.Errorf("%s: history: %+v, %v", full.name, rs, err)
		}
	}
	rebuildWithFullStateDir(t, c, n, before, state)
	requireEqualData(t, c)
}

// rebuildWithFullStateDir keeps the journal and the Raft log from growing from the middle of the clone to the end of
// the rebuild, with Raft's reserve used up.
func rebuildWithFullStateDir(t *testing.T, c *lab.Cluster, n *lab.Node, before identity, stateDir string) {
	t.Helper()
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
	awaitMembership(t, c)
	awaitRefusal(t, n, "mode", time.Minute)
	end := startManualRebuild(t, n)
	awaitGateReached(t, gate)
	awaitStep(t, n, state.StepStage, time.Minute) // status is a moment behind, and would show no rebuild
	free := fillStateDisk(t, n, stateDir)
	must(t, os.WriteFile(gate, nil, 0o644))
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "the rebuild to end on a full disk", func(ctx context.Context) (bool, string) {
		self, err := n.OwnStatus(ctx)
		return err == nil && (self.Rebuild == nil || self.Rebuild.Step == state.StepSettle), describeNode(ctx, n)
	}))
	if b, err := os.ReadFile(filepath.Join(n.StateDir(), "journal.reserve")); err == nil && !strings.HasPrefix(string(b), "{") {
		t.Error("the journal's reserve was not needed: this proves nothing")
	}
	free()
	code, said := end()
	t.Logf("state directory full: exit code %d: %s", code, said)
	if code == 0 {
		must(t, n.WaitReplicating(t.Context(), time.Minute))
		before.requirePreserved(t, n)
		return
	}
	requireServingAsBefore(t, n, before)
	n.SetSidecarEnv()
	restartSidecar(t, c, n)
	if code, said := rebuildNow(t, n); code != 0 {
		t.Errorf("with room again: exit code %d: %s", code, said)
	}
	before.requirePreserved(t, n)
}

// fillStateDisk fills the file system of a node's state directory, including the space that Raft reserves, which Raft
// would otherwise allocate again.
func fillStateDisk(t *testing.T, n *lab.Node, state string) (free func()) {
	t.Helper()
	first := fillDisk(t, state, 0)
	must(t, os.Remove(filepath.Join(n.StateDir(), "raft", "ballast")))
	second := fillDisk(t, state, 0)
	return func() { first(); second() }
}

// mountSmallDisk mounts an in-memory file system until the test's clusters are gone.
func mountSmallDisk(t *testing.T, size string) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "disk-")
	must(t, err)
	t.Cleanup(func() { must(t, os.Remove(dir)) })
	must(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, "mode=0755,size="+size))
	// A killed mysqld may still be ending.
	t.Cleanup(func() { must(t, syscall.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// moveToDisk moves an unused directory to another file system, and leaves a symbolic link to it.
func moveToDisk(t *testing.T, dir, disk string) {
	t.Helper()
	real := filepath.Join(disk, filepath.Base(dir))
	out, err := exec.CommandContext(t.Context(), "cp", "-a", dir, real).CombinedOutput()
	if err != nil {
		t.Fatalf("cp: %v: %s", err, out)
	}
	must(t, os.RemoveAll(dir))
	must(t, os.Symlink(real, dir))
}

// fillDisk writes a file that leaves the given number of bytes free on a file system.
func fillDisk(t *testing.T, disk string, leave int64) (free func()) {
	t.Helper()
	f, err := os.CreateTemp(disk, "filler-")
	must(t, err)
	defer f.Close()
	size := int64(0)
	must(t, lab.WaitFor(t.Context(), time.Minute, "the disk to be full", func(context.Context) (bool, string) {
		var st unix.Statfs_t
		if err := unix.Statfs(disk, &st); err != nil {
			return false, err.Error()
		}
		left := int64(st.Bavail)*st.Bsize - leave
		if left <= 0 {
			return true, ""
		}
		err := unix.Fallocate(int(f.Fd()), 0, size, left)
		if errors.Is(err, unix.ENOSPC) { // others write too
			return false, err.Error()
		}
		must(t, err)
		size += left
		return false, "filled once"
	}))
	t.Logf("filled %s with %d bytes", disk, size)
	return func() { must(t, os.Remove(f.Name())) }
}
