package datadir

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/testtier"
)

// mountVariable is the environment variable that tells a test that it runs in its own mount namespace. Its value is
// "root", or "user" for an ordinary user who is mapped to root.
const mountVariable = "RESILVER_TEST_MOUNTS"

// inMountNamespace reports whether the test runs in its own mount namespace. If not, it runs the test again in a child
// process that does, and returns false.
func inMountNamespace(t *testing.T) bool {
	t.Helper()
	testtier.Integration(t)
	if os.Getenv(mountVariable) != "" {
		return true
	}
	cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.v", "-test.count=1")
	cmd.Env = append(os.Environ(), noRaceExitDelay, mountVariable+"=root", "TMPDIR="+t.TempDir())
	runtime.LockOSThread() // Pdeathsig fires when the forking thread exits, and other tests destroy unlocked threads
	t.Cleanup(runtime.UnlockOSThread)
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if uid, gid := os.Geteuid(), os.Getegid(); uid != 0 {
		cmd.Env = append(cmd.Env, mountVariable+"=user")
		cmd.SysProcAttr.Cloneflags = unix.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: gid, Size: 1}}
	}
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatalf("in a mount namespace of its own (run as root where users may have none): %v", err)
	}
	return false
}

// baseForMounts creates a directory for mount points. The parent test removes it after this process, and with it the
// mounts, have gone.
func baseForMounts(t *testing.T) string {
	t.Helper()
	base, err := os.MkdirTemp("", "")
	must(t, err)
	base, err = filepath.EvalSymlinks(base)
	must(t, err)
	must(t, os.Chmod(base, 0o755))
	return base
}

// mountTmpfs mounts a new file system at path, until the process exits.
func mountTmpfs(t testingT, path string) {
	t.Helper()
	must(t, os.MkdirAll(path, 0o755))
	must(t, unix.Mount("tmpfs", path, "tmpfs", 0, "mode=0750,size=64m"))
}

// newMountedDatadir creates a datadir that is a mount point, with a clone in its staging area.
func newMountedDatadir(t testingT, d string) StagingArea {
	t.Helper()
	mountTmpfs(t, d)
	newDatadir(t, d, "old")
	must(t, os.Mkdir(filepath.Join(d, "lost+found"), 0o700))
	writeFile(t, filepath.Join(d, ".snapshot", "daily"), "not the server's")
	p, err := StagingAreaFor(d, "")
	must(t, err)
	if !p.Live.MountPoint || !p.IsInsideDatadir() {
		t.Fatalf("the place of a mount point is %+v", p)
	}
	must(t, p.Prepare())
	newDatadir(t, p.Path(NameNew), "new")
	return p
}

// This test uses real mounts.
func TestMountPointLayoutsAreAcceptedOrRefused(t *testing.T) {
	if !inMountNamespace(t) {
		return
	}
	base := baseForMounts(t)
	at := func(name string) string { return filepath.Join(base, name) }
	newMountedDatadir(t, at("mysql"))
	newDatadir(t, at("volume"), "old")
	must(t, os.Mkdir(at("bound"), 0o755))
	must(t, unix.Mount(at("volume"), at("bound"), "", unix.MS_BIND, ""))
	newDatadir(t, at("redo"), "old")
	mountTmpfs(t, at("redo/#innodb_redo"))
	newMountedDatadir(t, at("schema"))
	mountTmpfs(t, at("schema/db"))
	newMountedDatadir(t, at("area"))
	mountTmpfs(t, at("area/.resilver"))
	newMountedDatadir(t, at("linked"))
	must(t, os.Symlink(base, at("linked/far")))
	newMountedDatadir(t, at("open"))
	must(t, os.Chmod(at("open"), 0o777))

	for _, name := range []string{"mysql", "bound"} {
		p, err := StagingAreaFor(at(name), "")
		must(t, err)
		if !p.IsInsideDatadir() || p.Root != at(name+"/.resilver") {
			t.Errorf("%s: %+v", name, p)
		}
		before := snapshot(t, at(name))
		must(t, errors.Join(p.VerifyExchange(), p.VerifyMode()))
		if after := snapshot(t, at(name)); after != before {
			t.Errorf("%s: the proof has left\n%s", name, after)
		}
		if _, err := StagingAreaFor(at(name), at(name+"/.resilver")); err != nil {
			t.Errorf("%s: its own area by name: %v", name, err)
		}
	}
	// A bind mount has the same device as its neighbours, but files still cannot be renamed between them.
	must(t, os.Mkdir(at("beside"), 0o755))
	if err := VerifyMove(at("bound"), at("beside")); err == nil {
		t.Error("something was moved across a mount")
	}
	for _, c := range []struct{ datadir, staging, text string }{
		{"mysql", at("elsewhere"), "leave rebuild.staging_dir empty"},
		{"redo", "", "mounted inside"},
		{"schema", "", "mounted inside"},
		{"area", "", "mounted inside"},
		{"linked", "", "far in the datadir"},
		{"open", "", "world-writable"},
	} {
		_, err := StagingAreaFor(at(c.datadir), c.staging)
		wantError(t, err, c.text)
		var place *LayoutError
		if !errors.As(err, &place) {
			t.Errorf("%s: %v is not a *LayoutError", c.datadir, err)
		}
	}
}
