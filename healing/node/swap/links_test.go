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

// canary is a tree of another user's. Its names are those that the attacked
// code uses, so that code that is led into it finds what it looks for.
type canary struct{ dir, file, before string }

var canaryNames = []string{"secret", "ibdata1", "mysql.ibd", "auto.cnf", datadir.MarkerName, "t.ibd", "bin.1", "bin.index", "r1.json", "manifest.json",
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

// snapshot describes the tree bit for bit: what changes an owner or a mode changes
// the time of the last change too.
func (c *canary) snapshot(t testingT) string {
	t.Helper()
	var b strings.Builder
	b.WriteString(snapshot(t, c.dir))
	must(t, filepath.WalkDir(c.dir, func(path string, _ os.DirEntry, err error) error {
		var st unix.Stat_t
		err = errors.Join(err, unix.Lstat(path, &st))
		if path == c.file { // it may be given names, and lose them, as it may be read
			st.Nlink, st.Ctim = 0, unix.Timespec{}
		}
		if err == nil {
			fmt.Fprintln(&b, path, st.Ino, st.Nlink, st.Size, st.Mtim, st.Ctim)
		}
		return err
	}))
	return b.String()
}

// plantFuncs are what mysqld's user could put at a name.
var plantFuncs = map[string]func(c *canary, path string) error{
	"link to a directory": func(c *canary, path string) error { return os.Symlink(c.dir, path) },
	"link to a file":      func(c *canary, path string) error { return os.Symlink(c.file, path) },
	"relative link": func(c *canary, path string) error {
		to, err := filepath.Rel(filepath.Dir(path), c.dir)
		return errors.Join(err, os.Symlink(to, path))
	},
	"second name": func(c *canary, path string) error { return os.Link(c.file, path) },
	"pipe":        func(_ *canary, path string) error { return unix.Mkfifo(path, 0o666) },
	"socket": func(_ *canary, path string) error {
		return unix.Mknod(path, unix.S_IFSOCK|0o666, 0)
	},
	"link to a device": func(_ *canary, path string) error { return os.Symlink("/dev/zero", path) },
}

// plant puts something at a path, and what was there out of the way, as a user
// can who may write to the directory.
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
	if kind != "second name" {
		must(t, os.Lchown(path, uid, gid))
	}
}

// rebuildStepCount is how many steps it has.
const rebuildStepCount = 19

// rebuildSteps is everything that a rebuild does to a datadir, its copy and directories
// elsewhere, step by step; each is tried whatever became of the others.
func rebuildSteps(t testingT, base string) []func() error {
	live := filepath.Join(base, "mysql")
	p, err := datadir.StagingAreaFor(live, "")
	must(t, err)
	ext := filepath.Join(base, "ext")
	for _, name := range []string{"bin.1", "bin.index", "#redo/1"} {
		writeFile(t, filepath.Join(ext, name), "old")
		writeFile(t, p.Path(filepath.Join(datadir.NameNew, name)), "new")
	}
	uid, gid := datadirOwner()
	for _, path := range []string{ext, p.Root, filepath.Join(ext, "bin.1"), filepath.Join(ext, "bin.index"), filepath.Join(ext, "#redo"), filepath.Join(ext, "#redo", "1")} {
		must(t, os.Lchown(path, uid, gid))
	}
	writeFile(t, p.Path(filepath.Join(datadir.NameScratch, "x")), "scratch")
	newDatadir(t, p.Path(datadir.NameNew), "new")
	o, err := Find(p, ext, serverPatterns)
	must(t, err)
	s := newSwap(t, p, o)
	staged := s.Copy
	discard := func(name string) error {
		ref, err := p.Find(name)
		return errors.Join(err, p.Discard(ref))
	}
	return []func() error{
		p.Prepare,
		func() error { return errors.Join(p.VerifyExchange(), p.VerifyMode(), o.Prepare("r1")) },
		func() error { return discard(datadir.NameScratch) },
		func() error {
			return datadir.ApplyOwnership(context.Background(), staged, p.Live, []string{"auto.cnf"})
		},
		func() error {
			return datadir.EditFile(staged, "bin.index", func(b []byte) []byte { return append(b, '\n') })
		},
		func() error { return o.StageFrom(staged, noReserve) },
		func() error { _, err := HideLinks(staged); return err },
		func() error { return datadir.Sync(staged.Path) },
		func() error {
			a, err := p.Archive("r1")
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
		func() error { return s.Quarantine(p, nil) },
		func() error { return discard(datadir.NameOld + "/r1") },
		func() error { _, err := p.Prune(datadir.Limits{Now: time.Now().Add(time.Hour)}); return err },
		func() error { return errors.Join(s.Abandon(), s.Discard(p), p.DiscardArchive("r1")) },
	}
}

func unlockIfLocked(unlock func() error) error {
	if unlock == nil {
		return nil
	}
	return unlock()
}

// plantedPaths are the names that the code makes, opens, gives away or removes.
var plantedPaths = []string{
	"mysql.resilver", "mysql.resilver/rehearse", "mysql.resilver/old", "mysql.resilver/scratch", "mysql.resilver/new",
	"mysql.resilver/old/r1", "mysql.resilver/old/r1.json", "mysql.resilver/old/r1.archive", "mysql.resilver/old/r1.archive/manifest.json", "mysql.resilver/old/r1.archive/bin.1",
	"mysql.resilver/new/" + datadir.MarkerName, "mysql.resilver/new/auto.cnf", "mysql.resilver/new/bin.1", "mysql.resilver/new/bin.index", "mysql.resilver/new/#redo", "mysql.resilver/new/db", "mysql.resilver/new/db/t.ibd", "mysql.resilver/new/db/t.isl", "mysql.resilver/new/ibdata1",
	"mysql", "mysql/" + datadir.MarkerName, "mysql/auto.cnf", "mysql/ibdata1", "mysql/db", "mysql/x.info",
	"ext", "ext/.resilver", "ext/.resilver/new", "ext/.resilver/old", "ext/.resilver/old/r1", "ext/.resilver/new/bin.1", "ext/bin.1", "ext/#redo", "ext/.resilver/old/found-r1",
}

// TestPlantedLinksAreNotFollowed: whatever mysqld's user puts at a name in the
// datadir, in the staging area or in a directory elsewhere, and at whatever
// moment, nothing outside of them is changed, and nothing waits for it.
func TestPlantedLinksAreNotFollowed(t *testing.T) {
	testtier.Integration(t)
	kinds := slices.Sorted(maps.Keys(plantFuncs))
	first := seed() % len(kinds)
	t.Logf("begins with a %s", kinds[first])
	for i, name := range plantedPaths {
		for when := range rebuildStepCount { // something at each name and moment, and so each kind at each name three times
			rebuildWithPlantedFile(t, name, kinds[(first+i+when)%len(kinds)], when)
		}
	}
}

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
	did := make(chan struct{})
	go func() {
		defer close(did)
		for i, step := range steps {
			if i == when {
				plant(t, c, kind, filepath.Join(base, name))
				c.before = c.snapshot(t)
			}
			_ = step()
		}
	}()
	select {
	case <-did:
	case <-time.After(30 * time.Second):
		t.Fatalf("%s as a %s before step %d: it waits", name, kind, when)
	}
	if now := c.snapshot(t); now != c.before {
		t.Errorf("%s as a %s before step %d: the canary was\n%s\nand is\n%s", name, kind, when, c.before, now)
	}
}

// TestRowsAreNotWrittenToPlantedFile: whatever stands at the name of a file of rows is not
// written to, given away, read or waited for. What is written anew takes its place.
func TestRowsAreNotWrittenToPlantedFile(t *testing.T) {
	for kind := range plantFuncs {
		p, base := setUp(t)
		c := newCanary(t, base)
		for what, u := range map[string]struct {
			folder string
			anew   bool
			do     func(id string) error
		}{
			"replaced":  {datadir.NameRepairs, false, func(id string) error { return addRows(p.OpenReplacedRows(id)) }},
			"only-here": {datadir.NameExtraRows, true, func(id string) error { return addRows(p.CreateExtraRows(id)) }},
			"differing": {datadir.NameRepairs, true, func(id string) error { _, err := p.WriteDifferingRows(id, "x"); return err }},
		} {
			must(t, u.do("first"))
			path := filepath.Join(p.Path(u.folder), what+".sql")
			plant(t, c, kind, path)
			c.before = c.snapshot(t)
			strange := kind != "second name" || os.Geteuid() == 0 // else the canary is the owner's own
			if text, err := p.ReadDifferingRows(path); err == nil && strange {
				t.Errorf("%s: %q was read", kind, text)
			}
			err := u.do(what)
			if now := c.snapshot(t); now != c.before {
				t.Errorf("%s, %s: the canary was\n%s\nand is\n%s", what, kind, c.before, now)
			}
			text, unread := p.ReadDifferingRows(path)
			if u.anew && (err != nil || text != "x") {
				t.Errorf("%s, %s: %v; it has %q, %v", what, kind, err, text, unread)
			}
			if !u.anew && strange && (err == nil || !strings.Contains(err.Error(), "move it away")) {
				t.Errorf("%s, %s: %v", what, kind, err)
			}
		}
	}
}

func addRows(f *os.File, err error) error {
	if err != nil {
		return err
	}
	_, err = f.WriteString("x")
	return errors.Join(err, f.Close())
}
