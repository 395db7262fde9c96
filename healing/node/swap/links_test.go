package swap

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"resilver/healing/node/datadir"
	"resilver/watchdog/sys/testtier"
)

// canary is another user's directory tree, which must never change. It has the file names that the code under test
// uses, so that code which follows a link into it finds what it is looking for.
type canary struct {
	dir    string
	file   string // one file in dir
	before string // a snapshot, for later comparison
}

var canaryNames = []string{"secret", "ibdata1", "mysql.ibd", "auto.cnf", datadir.NoStartMarkerName, "t.ibd", "bin.1", "bin.index", "r1.json", "manifest.json",
	"db/t.ibd", "new/ibdata1", "new/bin.1", "old/r1/ibdata1", "old/r1.json", "old/r1.archive/manifest.json", "rehearse/x", "#redo/1", "scratch/x", ".resilver/old/r1/bin.1", "r1/ibdata1"}

func newCanary(t testingT, base string) *canary {
	t.Helper()
	c := &canary{dir: filepath.Join(base, "canary")}
	c.file = filepath.Join(c.dir, "secret")
	uid, gid := otherUser()
	for _, name := range canaryNames {
		path := filepath.Join(c.dir, name)
		writeFile(t, path, "canary of "+name)
		must(t, os.Chmod(path, 0o600))
		must(t, os.Lchown(path, uid, gid))
	}
	must(t, os.Chmod(c.dir, 0o700))
	return c
}

// snapshot returns a listing of the tree that includes inodes and timestamps, so that even a chown or chmod to the
// same value shows.
func (c *canary) snapshot(t testingT) string {
	t.Helper()
	var b strings.Builder
	b.WriteString(snapshot(t, c.dir))
	must(t, filepath.WalkDir(c.dir, func(path string, _ os.DirEntry, err error) error {
		var st unix.Stat_t
		err = errors.Join(err, unix.Lstat(path, &st))
		if path == c.file { // the tests add and remove hard links to this file
			st.Nlink, st.Ctim = 0, unix.Timespec{}
		}
		if err == nil {
			fmt.Fprintln(&b, path, st.Ino, st.Nlink, st.Size, st.Mtim, st.Ctim)
		}
		return err
	}))
	return b.String()
}

// plantFuncs create the kinds of entry that mysqld's user could put at a path.
var plantFuncs = map[string]func(c *canary, path string) error{
	"link to a directory": func(c *canary, path string) error { return os.Symlink(c.dir, path) },
	"link to a file":      func(c *canary, path string) error { return os.Symlink(c.file, path) },
	"relative link": func(c *canary, path string) error {
		to, err := filepath.Rel(filepath.Dir(path), c.dir)
		return errors.Join(err, os.Symlink(to, path))
	},
	"hard link": func(c *canary, path string) error { return os.Link(c.file, path) },
	"pipe":      func(_ *canary, path string) error { return unix.Mkfifo(path, 0o666) },
	"socket": func(_ *canary, path string) error {
		return unix.Mknod(path, unix.S_IFSOCK|0o666, 0)
	},
	"link to a device": func(_ *canary, path string) error { return os.Symlink("/dev/zero", path) },
}

// plant creates an entry of the given kind at path, after renaming any existing one. Any user who can write to the
// directory could do that.
func plant(t testingT, c *canary, kind, path string) {
	t.Helper()
	if exists(path) {
		must(t, os.Rename(path, path+".was"))
	}
	if !exists(filepath.Dir(path)) {
		return // its directory was planted or is not made yet
	}
	if info, err := os.Stat(filepath.Dir(path)); err != nil || !info.IsDir() {
		return
	}
	must(t, plantFuncs[kind](c, path))
	uid, gid := datadirOwner()
	if kind != "hard link" {
		must(t, os.Lchown(path, uid, gid))
	}
}

// rebuildStepCount is the number of steps that rebuildSteps returns.
const rebuildStepCount = 19

// rebuildSteps creates a clone and an external directory in base, and returns all file operations of a rebuild as
// steps. Each step can run even if earlier ones have failed.
func rebuildSteps(t testingT, base string) []func() error {
	live := filepath.Join(base, "mysql")
	staging, err := datadir.StagingAreaFor(live, "")
	must(t, err)
	ext := filepath.Join(base, "ext")
	for _, name := range []string{"bin.1", "bin.index", "#redo/1"} {
		writeFile(t, filepath.Join(ext, name), "old")
		writeFile(t, staging.Path(filepath.Join(datadir.NameNew, name)), "new")
	}
	uid, gid := datadirOwner()
	for _, path := range []string{ext, staging.Root, filepath.Join(ext, "bin.1"), filepath.Join(ext, "bin.index"), filepath.Join(ext, "#redo"), filepath.Join(ext, "#redo", "1")} {
		must(t, os.Lchown(path, uid, gid))
	}
	writeFile(t, staging.Path(filepath.Join(datadir.NameScratch, "x")), "scratch")
	newDatadir(t, staging.Path(datadir.NameNew), "new")

	external, err := InspectExternalDir(staging, ext, serverPatterns)
	must(t, err)
	s := newSwap(t, staging, external)
	staged := s.Incoming
	discard := func(name string) error {
		ref, err := staging.Find(name)
		return errors.Join(err, staging.Discard(ref))
	}

	return []func() error{
		staging.Prepare,
		func() error {
			return errors.Join(staging.VerifyExchange(), staging.VerifyMode(), external.Prepare("r1"))
		},
		func() error { return discard(datadir.NameScratch) },
		func() error {
			return datadir.ApplyOwnership(context.Background(), staged, staging.Live, []string{"auto.cnf"})
		},
		func() error {
			return datadir.EditFile(staged, "bin.index", func(b []byte) []byte { return append(b, '\n') })
		},
		func() error { return external.StageFrom(staged, noReserve) },
		func() error { _, err := HideLinks(staged); return err },
		func() error { return datadir.SyncFileSystem(staged.Path) },
		func() error {
			a, err := staging.EnsureArchive("r1")
			return errors.Join(err, a.Create("bin.1", func(f *os.File) error { _, err := f.WriteString("x"); return err }), a.Replace("manifest.json", []byte("{}")))
		},
		func() error {
			return errors.Join(datadir.MarkNoStart(live, "r1"), datadir.MarkNoStart(staged.Path, "r1"))
		},
		func() error {
			unlock, err := datadir.LockSystemTablespace(staged.Path)
			return errors.Join(err, unlockIfLocked(unlock))
		},
		s.Apply,
		func() error { return errors.Join(datadir.UnmarkNoStart(live), datadir.SyncFiles(live, "*.info")) },
		s.Revert,
		s.Apply,
		func() error { return s.Quarantine(staging, nil) },
		func() error { return discard(datadir.NameOld + "/r1") },
		func() error { _, err := staging.Prune(datadir.PruneLimits{Now: time.Now().Add(time.Hour)}); return err },
		func() error { return errors.Join(s.Abandon(), s.Discard(staging), staging.DiscardArchive("r1")) },
	}
}

func unlockIfLocked(unlock func() error) error {
	if unlock == nil {
		return nil
	}
	return unlock()
}

// plantedPaths are the paths that the code under test creates, opens, chowns or removes.
var plantedPaths = []string{
	"mysql.resilver", "mysql.resilver/rehearse", "mysql.resilver/old", "mysql.resilver/scratch", "mysql.resilver/new",
	"mysql.resilver/old/r1", "mysql.resilver/old/r1.json", "mysql.resilver/old/r1.archive", "mysql.resilver/old/r1.archive/manifest.json", "mysql.resilver/old/r1.archive/bin.1",
	"mysql.resilver/new/" + datadir.NoStartMarkerName, "mysql.resilver/new/auto.cnf", "mysql.resilver/new/bin.1", "mysql.resilver/new/bin.index", "mysql.resilver/new/#redo", "mysql.resilver/new/db", "mysql.resilver/new/db/t.ibd", "mysql.resilver/new/db/t.isl", "mysql.resilver/new/ibdata1",
	"mysql", "mysql/" + datadir.NoStartMarkerName, "mysql/auto.cnf", "mysql/ibdata1", "mysql/db", "mysql/x.info",
	"ext", "ext/.resilver", "ext/.resilver/new", "ext/.resilver/old", "ext/.resilver/old/r1", "ext/.resilver/new/bin.1", "ext/bin.1", "ext/#redo", "ext/.resilver/old/found-r1",
}

// Whatever mysqld's user puts into the datadir, the staging area or an external directory, and at whichever step, the
// rebuild changes nothing outside those directories and does not hang.
func TestPlantedLinksAreNotFollowed(t *testing.T) {
	testtier.Integration(t)
	kinds := slices.Sorted(maps.Keys(plantFuncs))
	first := seed() % len(kinds)
	t.Logf("begins with a %s", kinds[first])
	for i, name := range plantedPaths {
		for when := range rebuildStepCount { // every path at every step, which tries each kind about three times per path
			rebuildWithPlantedFile(t, name, kinds[(first+i+when)%len(kinds)], when)
		}
	}
}

// rebuildWithPlantedFile runs all rebuild steps, plants an entry at name before the step with index when, and checks
// that the canary is unchanged.
func rebuildWithPlantedFile(t *testing.T, name, kind string, when int) {
	t.Helper()
	base := tempDirInMemory(t)
	defer func() { must(t, os.RemoveAll(base)) }()
	newDatadir(t, filepath.Join(base, "mysql"), "old")
	writeFile(t, filepath.Join(base, "mysql", "auto.cnf"), "[auto]\n")
	c := newCanary(t, base)
	steps := rebuildSteps(t, base)
	if len(steps) != rebuildStepCount {
		t.Fatalf("there are %d steps", len(steps))
	}

	finished := make(chan struct{})
	go func() {
		defer close(finished)
		for i, step := range steps {
			if i == when {
				plant(t, c, kind, filepath.Join(base, name))
				c.before = c.snapshot(t)
			}
			_ = step()
		}
	}()
	select {
	case <-finished:
	case <-time.After(30 * time.Second):
		t.Fatalf("%s as a %s before step %d: it waits", name, kind, when)
	}

	if now := c.snapshot(t); now != c.before {
		t.Errorf("%s as a %s before step %d: the canary was\n%s\nand is\n%s", name, kind, when, c.before, now)
	}
}

// An entry that is planted at the path of a file of rows is not written, chowned or read, and does not block. A
// function that creates its file from scratch replaces the entry.
func TestRowsAreNotWrittenToPlantedFile(t *testing.T) {
	for kind := range plantFuncs {
		p, base := setUp(t)
		c := newCanary(t, base)
		for what, u := range map[string]struct {
			folder   string
			replaces bool
			do       func(id string) error
		}{
			"replaced":  {datadir.NameRepairs, false, func(id string) error { return addRows(p.OpenReplacedRows(id)) }},
			"only-here": {datadir.NameExtraRows, true, func(id string) error { return addRows(p.CreateExtraRows(id)) }},
			"differing": {datadir.NameRepairs, true, func(id string) error { _, err := p.WriteDifferingRows(id, "x"); return err }},
		} {
			must(t, u.do("first"))
			path := filepath.Join(p.Path(u.folder), what+".sql")
			plant(t, c, kind, path)
			c.before = c.snapshot(t)
			isForeign := kind != "hard link" || os.Geteuid() == 0 // without root, the canary belongs to the datadir's owner
			if text, err := p.ReadDifferingRows(path); err == nil && isForeign {
				t.Errorf("%s: %q was read", kind, text)
			}
			err := u.do(what)
			if now := c.snapshot(t); now != c.before {
				t.Errorf("%s, %s: the canary was\n%s\nand is\n%s", what, kind, c.before, now)
			}
			text, unread := p.ReadDifferingRows(path)
			if u.replaces && (err != nil || text != "x") {
				t.Errorf("%s, %s: %v; it has %q, %v", what, kind, err, text, unread)
			}
			if !u.replaces && isForeign && (err == nil || !strings.Contains(err.Error(), "move it away")) {
				t.Errorf("%s, %s: %v", what, kind, err)
			}
		}
	}
}

// addRows appends "x" to a file that has just been opened, and closes it.
func addRows(f *os.File, err error) error {
	if err != nil {
		return err
	}
	_, err = f.WriteString("x")
	return errors.Join(err, f.Close())
}
