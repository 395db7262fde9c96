package swap

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/datadir"

	"golang.org/x/sys/unix"
)

// serverPatterns match the server's entries in the external directories of these tests.
var serverPatterns = []string{`bin\.\d+`, `bin\.index`, `#redo/`}

// stageExternalDir prepares dir as an external directory, and stages the clone's entries for it.
func stageExternalDir(t testingT, staging datadir.StagingArea, dir string) ManagedDir {
	t.Helper()
	external, err := InspectExternalDir(staging, dir, serverPatterns)
	must(t, err)
	must(t, external.Prepare("r0"))
	must(t, external.StageFrom(mustRef(t, staging.Path(datadir.NameNew)), noReserve))
	return external
}

// snapshotWithoutStaging returns a snapshot of the contents of dir, without its staging area.
func snapshotWithoutStaging(t testingT, dir string) string {
	t.Helper()
	var out []string
	for line := range strings.Lines(snapshot(t, dir)) {
		if !strings.HasPrefix(line, datadir.NameInnerStagingArea) && !strings.HasPrefix(line, ". ") {
			out = append(out, line)
		}
	}
	return strings.Join(out, "")
}

// sameLines reports whether a and b have the same lines, in any order.
func sameLines(a, b string) bool {
	count := map[string]int{}
	for line := range strings.Lines(a) {
		count[line]++
	}
	for line := range strings.Lines(b) {
		count[line]--
	}
	for _, n := range count {
		if n != 0 {
			return false
		}
	}
	return true
}

// Entries that cannot be renamed into the external directory are copied there, and removed from the clone.
func TestStageFromCopiesAcrossFileSystems(t *testing.T) {
	p, _ := setUp(t)
	ext, err := os.MkdirTemp("/dev/shm", "resilver-test-")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(ext)) })
	must(t, os.Chmod(ext, 0o755))
	if mustRef(t, ext).Dev == p.Live.Dev {
		t.Fatal("/dev/shm is on the same file system as the temporary directory: the copy is not tried")
	}
	newDatadir(t, p.Path(datadir.NameNew), "new")
	for _, name := range []string{"bin.1", "bin.index", "#redo/1", "#redo/sub/2"} {
		writeFile(t, filepath.Join(p.Path(datadir.NameNew), name), "new "+name)
	}
	writeFile(t, filepath.Join(ext, "bin.1"), "old")
	uid, gid := otherUser()
	must(t, os.Chown(filepath.Join(ext, "bin.1"), uid, gid))
	o, err := InspectExternalDir(p, ext, serverPatterns)
	must(t, err)
	must(t, o.Prepare("r0"))
	staged := mustRef(t, p.Path(datadir.NameNew))
	must(t, datadir.ApplyOwnership(t.Context(), staged, p.Live, nil))
	before := snapshot(t, staged.Path)
	if err := o.StageFrom(staged, func(total int64) int64 { return total }); err == nil || snapshot(t, staged.Path) != before {
		t.Fatalf("placed without room: %v", err)
	}
	must(t, o.StageFrom(staged, noReserve))
	placed := snapshot(t, filepath.Join(ext, datadir.NameInnerStagingArea, datadir.NameNew))
	for _, name := range []string{"bin.1", "#redo/sub/2"} {
		want := fmt.Sprintf("%s 100640 %d:%d %q", name, uid, gid, "new "+name)
		if !strings.Contains(placed, want+"\n") {
			t.Errorf("no %q in\n%s", want, placed)
		}
	}
	if left := snapshot(t, staged.Path); strings.Contains(left, "bin.") || strings.Contains(left, "redo") {
		t.Errorf("left in the copy:\n%s", left)
	}
	must(t, newSwap(t, p, o).Apply())
	if b, err := os.ReadFile(filepath.Join(ext, "bin.1")); err != nil || string(b) != "new bin.1" {
		t.Errorf("bin.1 is %q, %v", b, err)
	}
}

// A directory whose entries cannot be identified or moved is refused before anything changes on disk.
func TestUnsuitableExternalDirIsRefused(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, p datadir.StagingArea, ext string) string{
		"missing": func(_ *testing.T, _ datadir.StagingArea, ext string) string { return ext + "/none" },
		"a file": func(t *testing.T, _ datadir.StagingArea, ext string) string {
			writeFile(t, filepath.Join(ext, "f"), "")
			return filepath.Join(ext, "f")
		},
		"inside the datadir":      func(_ *testing.T, p datadir.StagingArea, _ string) string { return filepath.Join(p.Live.Path, "db") },
		"inside the staging area": func(_ *testing.T, p datadir.StagingArea, _ string) string { return p.Path(datadir.NameOld) },
		"a reserved directory": func(t *testing.T, _ datadir.StagingArea, ext string) string {
			must(t, os.Mkdir(filepath.Join(ext, datadir.NameInnerStagingArea), 0o700))
			return filepath.Join(ext, datadir.NameInnerStagingArea)
		},
		"world-writable": func(t *testing.T, _ datadir.StagingArea, ext string) string {
			must(t, os.Chmod(ext, 0o777))
			return ext
		},
		"linked entry": func(t *testing.T, _ datadir.StagingArea, ext string) string {
			must(t, os.Symlink("/", filepath.Join(ext, "#redo")))
			return ext
		},
		"pipe": func(t *testing.T, _ datadir.StagingArea, ext string) string {
			must(t, unix.Mkfifo(filepath.Join(ext, "bin.1"), 0o600))
			return ext
		},
		"staging area is a link": func(t *testing.T, _ datadir.StagingArea, ext string) string {
			must(t, os.Symlink("/tmp", filepath.Join(ext, datadir.NameInnerStagingArea)))
			return ext
		},
		"world-writable staging area": func(t *testing.T, _ datadir.StagingArea, ext string) string {
			must(t, os.Mkdir(filepath.Join(ext, datadir.NameInnerStagingArea), 0o700))
			must(t, os.Chmod(filepath.Join(ext, datadir.NameInnerStagingArea), 0o777))
			return ext
		},
	} {
		t.Run(name, func(t *testing.T) {
			p, base := setUp(t)
			ext := filepath.Join(base, "ext")
			must(t, os.Mkdir(ext, 0o755))
			path := spoil(t, p, ext)
			before := snapshot(t, base)
			_, err := InspectExternalDir(p, path, serverPatterns)
			var place *datadir.LayoutError
			if !errors.As(err, &place) {
				t.Errorf("got %v", err)
			}
			if snapshot(t, base) != before {
				t.Error("something was touched")
			}
		})
	}
}

// The links are planted in the staging area, and in place of a server file.
func TestLinksInExternalDirAreNotFollowed(t *testing.T) {
	p, base := setUp(t)
	ext, victim := filepath.Join(base, "ext"), filepath.Join(base, "victim")
	must(t, os.Mkdir(ext, 0o755))
	writeFile(t, filepath.Join(victim, "bin.1"), "precious")
	writeFile(t, filepath.Join(ext, "bin.1"), "old")
	newDatadir(t, p.Path(datadir.NameNew), "new")
	precious := snapshot(t, victim)
	o := stageExternalDir(t, p, ext)
	s := newSwap(t, p, o)
	for at, do := range map[string]func() error{o.QuarantineDir(""): s.Apply, o.IncomingDir(""): s.Abandon, filepath.Join(ext, datadir.NameInnerStagingArea): s.Apply} {
		must(t, os.Rename(at, at+".away"))
		must(t, os.Symlink(victim, at))
		if err := do(); err == nil {
			t.Errorf("%s is a link, and was used", at)
		}
		must(t, os.Remove(at))
		must(t, os.Rename(at+".away", at))
	}
	// Replace an entry after the plan has recorded its inode.
	s.Renames, _ = s.planRenames()
	must(t, os.Rename(filepath.Join(ext, "bin.1"), filepath.Join(ext, "saved")))
	must(t, os.Symlink(filepath.Join(victim, "bin.1"), filepath.Join(ext, "bin.1")))
	if err := s.Apply(); !errors.Is(err, datadir.ErrDirReplaced) {
		t.Errorf("a link in the place of an entry gave %v", err)
	}
	assertUnchanged(t, victim, precious)
}

// A schema's directory may have the name of a log, and a file that of the redo directory. Neither must be moved.
func TestEntryWithMatchingNameButWrongTypeIsNotMoved(t *testing.T) {
	p, base := setUp(t)
	ext := filepath.Join(base, "ext")
	writeFile(t, filepath.Join(ext, "bin.1", "t.ibd"), "foreign")
	writeFile(t, filepath.Join(ext, "#redo"), "foreign")
	newDatadir(t, p.Path(datadir.NameNew), "new")
	writeFile(t, filepath.Join(p.Path(datadir.NameNew), "bin.2", "t.ibd"), "a schema")
	before, copied := snapshotWithoutStaging(t, ext), snapshot(t, p.Path(datadir.NameNew))
	o := stageExternalDir(t, p, ext)
	if snapshot(t, p.Path(datadir.NameNew)) != copied {
		t.Errorf("taken out of the copy:\n%s", snapshot(t, p.Path(datadir.NameNew)))
	}
	must(t, newSwap(t, p, o).Apply())
	if snapshotWithoutStaging(t, ext) != before {
		t.Errorf("moved:\n%s", snapshotWithoutStaging(t, ext))
	}
}

// Files that no journal accounts for are never deleted.
func TestPrepareSetsAsideUnknownFiles(t *testing.T) {
	p, base := setUp(t)
	ext := filepath.Join(base, "ext")
	must(t, os.Mkdir(ext, 0o755))
	o, err := InspectExternalDir(p, ext, serverPatterns)
	must(t, err)
	must(t, o.Prepare("r1"))
	if exists(filepath.Join(ext, datadir.NameInnerStagingArea, datadir.NameOld, "found-r1")) {
		t.Error("nothing was set aside")
	}
	writeFile(t, filepath.Join(ext, datadir.NameInnerStagingArea, datadir.NameNew, "bin.1"), "of whom?")
	must(t, o.Prepare("r2"))
	if b, err := os.ReadFile(filepath.Join(ext, datadir.NameInnerStagingArea, datadir.NameOld, "found-r2", "bin.1")); err != nil || string(b) != "of whom?" {
		t.Errorf("%q, %v", b, err)
	}
	if left := snapshotWithoutStaging(t, filepath.Join(ext, datadir.NameInnerStagingArea, datadir.NameNew)); left != "" {
		t.Errorf("left: %s", left)
	}
}
