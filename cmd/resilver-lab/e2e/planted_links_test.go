//go:build proof

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestPlantedLinks lets mysqld's user put links to other users' files into the datadir and the staging area. A linked
// directory at the top of the datadir, or a link in place of the clone, is refused. With other links the replica heals.
// The targets never change.
func TestPlantedLinks(t *testing.T) { onEngines(t, plantedLinks) }

func plantedLinks(t *testing.T, engine string) {
	if os.Geteuid() != 0 {
		t.Fatal("only root can own what mysqld's user must not touch")
	}
	c := upOn(t, engine, map[string]string{"policy.mode": "observe"})
	n := c.Node(2)
	before := identityOf(t, n)
	canary := createCanaryTree(t)
	was := describeTree(t, canary)
	real, err := filepath.EvalSymlinks(n.Datadir)
	must(t, err)
	area := stagingArea(t, n)
	link := func(path string) {
		t.Helper()
		must(t, os.MkdirAll(filepath.Dir(path), 0o750))
		for dir := filepath.Dir(path); dir != filepath.Dir(real); dir = filepath.Dir(dir) { // as that user would make them
			must(t, os.Chown(dir, int(before.uid), int(before.gid)))
		}
		if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
		must(t, os.Symlink(canary, path))
		must(t, os.Lchown(path, int(before.uid), int(before.gid)))
	}
	link(filepath.Join(real, "foreign"))
	injectFault(t, c, n, "row-missing")
	code, said := rebuildNow(t, n)
	if code != 3 || !strings.Contains(said, "staging-place") {
		t.Errorf("a linked directory in the datadir: exit code %d: %s", code, said)
	}
	before.requireUntouched(t, n)
	must(t, os.Remove(filepath.Join(real, "foreign")))

	must(t, os.Symlink(filepath.Join(canary, "secret"), filepath.Join(real, "lab", "x.ibd")))
	must(t, os.Symlink(canary, filepath.Join(real, "lab", "sub")))
	for _, name := range []string{"ib_buffer_pool", "notes.ibd"} {
		_ = os.Remove(filepath.Join(real, name))
		must(t, os.Symlink(filepath.Join(canary, "secret"), filepath.Join(real, name)))
	}
	for _, name := range []string{"template-0", "rehearse/rehearsal/tmp", "rehearse/scratch/tmp", "rehearse/rehearsal/mysqld.err", "old/found"} {
		link(filepath.Join(area, name))
	}
	for _, name := range []string{"scratch", "new"} {
		path := filepath.Join(area, name)
		link(path)
		code, said = rebuildNow(t, n)
		t.Logf("with a link at %s: exit code %d: %s", name, code, said)
		if code != 1 || strings.Count(said, "\n") != 1 || !strings.Contains(said, path) {
			t.Errorf("with a link at %s: exit code %d, want 1 and one line that names it: %s", name, code, said)
		}
		before.requireUntouched(t, n)
		requireTreeUnchanged(t, canary, was)
		if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
			t.Fatal(err)
		}
	}
	code, said = rebuildNow(t, n)
	if code != 0 {
		t.Fatalf("exit code %d: %s", code, said)
	}
	must(t, n.WaitReplicating(t.Context(), time.Minute))
	before.requirePreserved(t, n)
	requireEqualData(t, c)
	requireTreeUnchanged(t, canary, was)
}

// createCanaryTree creates a tree that root owns, with the file names of a datadir.
func createCanaryTree(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "canary-")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	for _, name := range []string{"secret", "ibdata1", "mysql.ibd", "x.ibd", "mysqld.err", "tmp/x", "rehearsal/x", "mysql/x", "#innodb_redo/x"} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte("canary of "+name), 0o600))
	}
	return dir
}

func requireTreeUnchanged(t *testing.T, dir, was string) {
	t.Helper()
	if now := describeTree(t, dir); now != was {
		t.Errorf("the canary was\n%s\nand is\n%s", was, now)
	}
}

// describeTree includes each ctime, which also reveals changes of owner or mode.
func describeTree(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	must(t, filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := os.Lstat(path)
		if err != nil {
			return err
		}
		st := info.Sys().(*syscall.Stat_t)
		fmt.Fprintln(&b, path, st.Ino, st.Mode, st.Uid, st.Gid, st.Nlink, st.Size, st.Mtim, st.Ctim)
		if info.Mode().IsRegular() {
			text, err := os.ReadFile(path)
			fmt.Fprintf(&b, "%q\n", text)
			return err
		}
		return nil
	}))
	return b.String()
}
