package doctor

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"resilver/watchdog/sys/statedir"
	"resilver/watchdog/sys/testtier"
)

// requireStateDirFinding checks that there is one finding, and that its verdict, text and hint contain the wanted
// strings.
func requireStateDirFinding(t *testing.T, r statedir.DiskStatus, spent bool, want ...string) {
	t.Helper()
	var f Findings
	f.CheckStateDir(r, spent)
	said := string(f[0].Verdict) + ": " + f[0].Text + " -> " + f[0].Hint
	for _, part := range want {
		if len(f) != 1 || !strings.Contains(said, part) {
			t.Errorf("of %+v no %q in %q", r, part, said)
		}
	}
}

// TestStateDirFindings maps the figures and errors of file systems to findings.
func TestStateDirFindings(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	failed := func(err error) error { return &fs.PathError{Op: "write", Path: "/s/x", Err: err} }
	for _, c := range []struct {
		room  statedir.DiskStatus
		spent bool
		want  []string
	}{
		{statedir.DiskStatus{Free: 100 * mib, Size: 100 * gib, Inodes: 1000, FreeInodes: 100}, false, []string{"pass:"}},
		{statedir.DiskStatus{Free: 20 * mib, Size: 32 * mib}, false, []string{"pass:"}},
		{statedir.DiskStatus{}, false, []string{"pass:"}}, // it counts nothing
		{statedir.DiskStatus{Free: 63 * mib, Size: 100 * gib}, false, []string{"warn:", "nearly full: 63.0 MiB"}},
		{statedir.DiskStatus{Size: 100 * gib}, false, []string{"warn:", "nearly full"}}, // root still writes
		{statedir.DiskStatus{Free: 20 * mib, Size: 32 * mib}, true, []string{"warn:", "is used up", "free 64.0 MiB"}},
		{statedir.DiskStatus{Err: failed(syscall.ENOSPC), Size: gib, Inodes: 1000}, true, []string{"fail:", "is full"}}, // XFS has no inodes then
		{statedir.DiskStatus{Err: failed(syscall.EDQUOT), Free: gib, Size: gib}, false, []string{"fail:", "quota", "repquota"}},
		{statedir.DiskStatus{Err: failed(syscall.EIO)}, false, []string{"fail:", "input/output error", "dmesg"}},
		{statedir.DiskStatus{Err: failed(syscall.ENOENT)}, false, []string{"fail:", "does not exist"}},
		{statedir.DiskStatus{Err: os.ErrDeadlineExceeded}, false, []string{"fail:", "is not responding"}},
	} {
		requireStateDirFinding(t, c.room, c.spent, c.want...)
	}
}

// TestStateDirOnASmallDisk uses a real file system that has space, is nearly full, is full, has no inodes left, and is
// read-only. The test write must leave nothing behind.
func TestStateDirOnASmallDisk(t *testing.T) {
	testtier.Integration(t)
	if os.Geteuid() != 0 { // in a user namespace everybody may mount
		alone := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$") //nolint:gosec // this very test
		alone.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
			UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}, GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}}
		if out, err := alone.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	must(syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=8m,nr_inodes=100"))
	t.Cleanup(func() { must(syscall.Unmount(dir, syscall.MNT_DETACH)) })
	says := func(want ...string) {
		t.Helper()
		requireStateDirFinding(t, statedir.ProbeWrite(dir), false, want...)
		if left, _ := filepath.Glob(filepath.Join(dir, ".*")); len(left) > 0 {
			t.Errorf("%v is left", left)
		}
	}
	says("pass:")
	filler := filepath.Join(dir, "filler")
	must(os.WriteFile(filler, make([]byte, 7<<20), 0o600))
	says("warn:", "nearly full: 1.0 MiB", "df -h "+dir)
	must(os.WriteFile(filler, make([]byte, 8<<20-4096), 0o600))
	says("fail:", "is full", "df -h "+dir)
	must(os.Remove(filler))
	for i := range 99 {
		must(os.WriteFile(filler+strconv.Itoa(i), nil, 0o600))
	}
	says("fail:", "no inode", "df -i "+dir)
	must(os.Remove(filler + "0"))
	says("warn:", "1 inodes left")
	must(syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	says("fail:", "read-only", "findmnt")
}
