package mysqld

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// This test checks a real file system that has space, is full, is out of inodes, and is read-only. Two of the server's
// directories on it yield one result.
func TestFullOrReadOnlyFileSystemIsUnhealthy(t *testing.T) {
	testtier.Integration(t)
	if os.Geteuid() != 0 { // in a user namespace any user may mount
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestFullOrReadOnlyFileSystemIsUnhealthy$") //nolint:gosec // this very test
		child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
			UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}, GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}}
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	dir := t.TempDir()
	const size = 16 << 20
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=16m,nr_inodes=16"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	relay, filler := filepath.Join(dir, "relay"), filepath.Join(dir, "filler")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Mkdir(relay, 0o755))
	var d diskMonitor
	check := func() []state.Disk {
		d = diskMonitor{} // discard the cached results
		return d.unhealthyDisks([]writtenDir{{dir, "the datadir"}, {relay, "relay logs"}, {filepath.Join(dir, "none"), "undo logs"}})
	}
	if got := check(); len(got) != 0 {
		t.Errorf("with room: %+v", got)
	}

	must(os.WriteFile(filler, make([]byte, size), 0o600))
	if got := check(); len(got) != 1 || got[0].Free != 0 || got[0].Size != size || got[0].NoInodes || !slices.Equal(got[0].Contents, []string{"the datadir", "relay logs"}) {
		t.Errorf("full: %+v", got)
	}
	must(os.Remove(filler))

	for made := error(nil); made == nil; {
		var f *os.File
		if f, made = os.CreateTemp(relay, ""); made == nil {
			must(f.Close())
		}
	}
	if got := check(); len(got) != 1 || !got[0].NoInodes {
		t.Errorf("without an inode: %+v", got)
	}
	must(os.RemoveAll(relay))
	must(os.Mkdir(relay, 0o755))

	must(syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	if got := check(); len(got) != 1 || !got[0].ReadOnly {
		t.Errorf("read-only: %+v", got)
	}
}
