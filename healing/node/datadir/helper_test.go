package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/watchdog/sys/asuser"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) {
	if datadir := os.Getenv(lockVariable); datadir != "" {
		holdLock(datadir)
	}
	goleak.VerifyTestMain(m)
}

// datadirOwner returns the owner of the tests' datadirs. If the tests run as root, that is another user, so that
// ownership is really tested.
func datadirOwner() (uid, gid int) {
	if os.Geteuid() == 0 && os.Getenv(mountVariable) != "user" {
		return 1, 1
	}
	return os.Geteuid(), os.Getegid()
}

// otherUser returns a third user if the tests run as root, and the current user otherwise.
func otherUser() (uid, gid int) {
	if os.Geteuid() == 0 {
		return 7, 7
	}
	return os.Geteuid(), os.Getegid()
}

type testingT interface {
	Helper()
	Fatalf(format string, args ...any)
}

func must(t testingT, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

func writeFile(t testingT, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o750))
	must(t, os.WriteFile(path, []byte(text), 0o640))
}

// newDatadir creates a minimal datadir that belongs to datadirOwner. Each of its files contains tag.
func newDatadir(t testingT, path, tag string) {
	t.Helper()
	writeFile(t, filepath.Join(path, "ibdata1"), tag)
	writeFile(t, filepath.Join(path, "mysql.ibd"), tag)
	writeFile(t, filepath.Join(path, "db", "t.ibd"), tag)

	uid, gid := datadirOwner()
	must(t, filepath.WalkDir(path, func(p string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Lchown(p, uid, gid)
	}))
	must(t, os.Chmod(path, 0o750))
}

// noRaceExitDelay stops a child process that was built with the race detector from sleeping for a second at exit.
const noRaceExitDelay = "GORACE=atexit_sleep_ms=0"

// setUp creates a live datadir and its staging area in a temporary directory, and also returns that directory.
func setUp(t *testing.T) (StagingArea, string) {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.Chmod(base, 0o755))
	return setUpIn(t, base), base
}

// setUpIn creates the live datadir base/mysql and its staging area.
func setUpIn(t *testing.T, base string) StagingArea {
	t.Helper()
	live := filepath.Join(base, "mysql")
	newDatadir(t, live, "old")
	staging, err := StagingAreaFor(live, "")
	must(t, err)
	must(t, staging.Prepare())
	return staging
}

// snapshot returns a listing of a tree, with the type, mode, owner and content of every path.
func snapshot(t testingT, root string) string {
	t.Helper()
	var b strings.Builder
	must(t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil {
			return err
		}

		rel, _ := filepath.Rel(root, path)
		fmt.Fprintf(&b, "%s %o %d:%d", rel, st.Mode, st.Uid, st.Gid)
		switch {
		case e.Type()&fs.ModeSymlink != 0:
			to, _ := os.Readlink(path)
			fmt.Fprintf(&b, " -> %s", to)
		case e.Type().IsRegular():
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			fmt.Fprintf(&b, " %q", data)
		}
		b.WriteByte('\n')
		return nil
	}))
	return b.String()
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

func mustRef(t testingT, path string) Ref {
	t.Helper()
	ref, err := RefOf(path)
	must(t, err)
	return ref
}

// wantError fails the test unless the message of err contains text.
func wantError(t testingT, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("error is %v, wanted one with %q", err, text)
	}
}

// exchangeDatadirs swaps the staged clone with the live datadir, and returns the Ref of the old datadir.
func exchangeDatadirs(t testingT, p StagingArea) Ref {
	t.Helper()
	must(t, unix.Renameat2(unix.AT_FDCWD, p.Live.Path, unix.AT_FDCWD, p.Path(NameNew), unix.RENAME_EXCHANGE))
	return mustRef(t, p.Path(NameNew))
}

func openDir(t *testing.T, path string) *asuser.Dir {
	t.Helper()
	dir, err := asuser.Open(path)
	must(t, err)
	t.Cleanup(dir.Close)
	return dir
}
