package swap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"resilver/healing/node/datadir"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m)
}

// datadirOwner returns the owner of the tests' datadirs. If the tests run as root, that is another user, so that
// ownership is really tested.
func datadirOwner() (uid, gid int) {
	if os.Geteuid() == 0 {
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

// tempDirInMemory creates a temporary directory, in /dev/shm if possible, for tests that create many trees.
func tempDirInMemory(t *testing.T) string {
	t.Helper()
	parent := "/dev/shm"
	if info, err := os.Stat(parent); err != nil || !info.IsDir() {
		parent = ""
	}
	base, err := os.MkdirTemp(parent, "resilver-test-")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(base)) })
	base, err = filepath.EvalSymlinks(base)
	must(t, err)
	must(t, os.Chmod(base, 0o755))
	return base
}

// setUp creates a live datadir and its staging area in a temporary directory, and also returns that directory.
func setUp(t *testing.T) (datadir.StagingArea, string) {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.Chmod(base, 0o755))
	return setUpIn(t, base), base
}

// setUpIn creates the live datadir base/mysql and its staging area.
func setUpIn(t *testing.T, base string) datadir.StagingArea {
	t.Helper()
	live := filepath.Join(base, "mysql")
	newDatadir(t, live, "old")
	staging, err := datadir.StagingAreaFor(live, "")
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

func mustRef(t testingT, path string) datadir.Ref {
	t.Helper()
	ref, err := datadir.RefOf(path)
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

func noReserve(int64) int64 { return 0 }

// assertUnchanged fails the test if the snapshot of the tree victim differs from before.
func assertUnchanged(t testingT, victim, before string) {
	t.Helper()
	if after := snapshot(t, victim); after != before {
		t.Fatalf("a link was followed:\n%s", after)
	}
}

// newSwap returns the Swap of rebuild r1 that replaces the live datadir with the staged clone. Its plan is not saved.
func newSwap(t testingT, staging datadir.StagingArea, dirs ...ManagedDir) *Swap {
	t.Helper()
	return &Swap{
		ID:        "r1",
		Live:      staging.Live.Ref,
		Incoming:  mustRef(t, staging.Path(datadir.NameNew)),
		Dirs:      dirs,
		SavePlan:  func(RenamePlan) error { return nil },
		Failpoint: func(string) {},
	}
}

// seed returns RESILVER_SEED, which selects the cases to run in tests that have too many.
func seed() int {
	n, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	return n
}
