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

// datadirOwner returns a user that is not the tests' own where they run as root, so
// that ownership is really exercised.
func datadirOwner() (uid, gid int) {
	if os.Geteuid() == 0 {
		return 1, 1
	}
	return os.Geteuid(), os.Getegid()
}

// otherUser returns a third user, where that is possible.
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

// newDatadir makes what looks like a datadir, owned by owner().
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

// tempDirInMemory makes a directory, where it can be one whose many trees cost no disk.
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

// setUp makes a live datadir and its prepared place in a directory of its own.
func setUp(t *testing.T) (datadir.StagingArea, string) {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.Chmod(base, 0o755))
	return setUpIn(t, base), base
}

func setUpIn(t *testing.T, base string) datadir.StagingArea {
	t.Helper()
	d := filepath.Join(base, "mysql")
	newDatadir(t, d, "old")
	p, err := datadir.StagingAreaFor(d, "")
	must(t, err)
	must(t, p.Prepare())
	return p
}

// snapshot describes a tree: every path with type, owner, mode and content.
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

func wantError(t testingT, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("error is %v, wanted one with %q", err, text)
	}
}

func noReserve(int64) int64 { return 0 }

func assertUnchanged(t testingT, victim, before string) {
	t.Helper()
	if after := snapshot(t, victim); after != before {
		t.Fatalf("a link was followed:\n%s", after)
	}
}

// newSwap is the swap of the live datadir for the copy in new, as rebuild r1, with a journal that
// nobody reads.
func newSwap(t testingT, p datadir.StagingArea, parts ...ManagedDir) *Swap {
	t.Helper()
	return &Swap{ID: "r1", Live: p.Live.Ref, Copy: mustRef(t, p.Path(datadir.NameNew)), Dirs: parts, SavePlan: func(RenamePlan) error { return nil }, Failpoint: func(string) {}}
}

// seed chooses among too many cases.
func seed() int {
	n, _ := strconv.Atoi(os.Getenv("RESILVER_SEED"))
	return n
}
