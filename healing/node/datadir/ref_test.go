package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Discard deletes nothing but a directory of the staging area whose path, device and inode all match.
func TestDiscardRemovesOnlyTheReferencedStagingDir(t *testing.T) {
	p, base := setUp(t)
	newDatadir(t, p.Path(NameNew), "new")
	newDatadir(t, p.Path(NameScratch), "scratch")
	newDatadir(t, filepath.Join(base, "other"), "other")
	staged, scratch := mustRef(t, p.Path(NameNew)), mustRef(t, p.Path(NameScratch))
	before := snapshot(t, base)
	for name, ref := range map[string]Ref{
		"zero Ref":                          {},
		"no inode":                          {Path: staged.Path},
		"another inode":                     {Path: staged.Path, Dev: staged.Dev, Ino: scratch.Ino},
		"another device":                    {Path: staged.Path, Dev: staged.Dev + 1, Ino: staged.Ino},
		"the staging area":                  mustRef(t, p.Root),
		"the quarantine itself":             mustRef(t, p.Path(NameOld)),
		"the live datadir":                  p.Live.Ref,
		"outside":                           mustRef(t, filepath.Join(base, "other")),
		"the parent":                        mustRef(t, base),
		"a subdirectory":                    mustRef(t, filepath.Join(staged.Path, "db")),
		"a path with ..":                    {Path: p.Root + "/old/../new", Dev: staged.Dev, Ino: staged.Ino},
		"the live inode at the staged path": {Path: staged.Path, Dev: p.Live.Dev, Ino: p.Live.Ino},
	} {
		if err := p.Discard(ref); err == nil {
			t.Errorf("%s: discarded", name)
		}
	}
	if after := snapshot(t, base); after != before {
		t.Fatalf("something was removed:\n%s", after)
	}
	for range 2 { // again after a crash
		must(t, errors.Join(p.Discard(staged), p.Discard(scratch)))
	}
	if exists(staged.Path) || exists(scratch.Path) {
		t.Error("still there")
	}
	if !exists(filepath.Join(base, "other", "db", "t.ibd")) || !exists(filepath.Join(p.Live.Path, "db", "t.ibd")) {
		t.Error("something else is gone")
	}
}

func TestDiscardFollowsNoLink(t *testing.T) {
	p, base := setUp(t)
	newDatadir(t, p.Path(NameNew), "new")
	victim := filepath.Join(base, "victim")
	writeFile(t, filepath.Join(victim, "deep", "precious"), "precious")
	before := snapshot(t, victim)
	must(t, os.Symlink(victim, filepath.Join(p.Path(NameNew), "link")))
	must(t, os.Symlink(filepath.Join(victim, "deep"), filepath.Join(p.Path(NameNew), "db", "link")))
	must(t, unix.Mkfifo(filepath.Join(p.Path(NameNew), "pipe"), 0o600))
	staged := mustRef(t, p.Path(NameNew))
	must(t, p.Discard(staged))
	// Replace the staged directory itself with a link.
	must(t, os.Symlink(victim, p.Path(NameNew)))
	if err := p.Discard(Ref{Path: p.Path(NameNew), Dev: staged.Dev, Ino: mustRef(t, victim).Ino}); err == nil {
		t.Error("discarded through a link")
	}
	if after := snapshot(t, victim); after != before {
		t.Fatalf("victim changed:\n%s", after)
	}
}

func TestDiscardRefusesDatadirInUse(t *testing.T) {
	p, _ := setUp(t)
	newDatadir(t, p.Path(NameScratch), "scratch")
	ref := mustRef(t, p.Path(NameScratch))
	unlock, err := LockSystemTablespace(ref.Path)
	must(t, err)
	var inUse *InUseError
	if err := p.Discard(ref); !errors.As(err, &inUse) {
		t.Fatalf("discarding a datadir in use gave %v", err)
	}
	must(t, unlock())
	must(t, p.Discard(ref))
}

// An external quarantine is deleted only if its path, inode and owner match the metadata.
func TestDiscardExternalQuarantineRefusesOtherDirs(t *testing.T) {
	_, base := setUp(t)
	shelf := filepath.Join(base, "ext", NameInnerStagingArea, NameOld, "r1")
	writeFile(t, filepath.Join(shelf, "bin.1"), "old")
	ref, owner := mustRef(t, shelf), uint32(os.Geteuid())
	for _, wrong := range []struct {
		ref   Ref
		id    string
		owner uint32
	}{
		{ref, "r2", owner}, {ref, "..", owner}, {mustRef(t, filepath.Join(base, "ext")), "r1", owner},
		{Ref{Path: ref.Path, Dev: ref.Dev, Ino: ref.Ino + 1}, "r1", owner},
		{ref, "r1", owner + 1}, // metadata that another user has written
	} {
		if err := DiscardExternalQuarantine(wrong.ref, wrong.id, wrong.owner); err == nil {
			t.Errorf("%+v was discarded", wrong)
		}
	}
	if !exists(filepath.Join(shelf, "bin.1")) {
		t.Fatal("it is gone")
	}
	must(t, DiscardExternalQuarantine(Ref{Path: ref.Path, Dev: ref.Dev + 1, Ino: ref.Ino}, "r1", owner))
	if exists(shelf) {
		t.Fatal("it is still there")
	}
	must(t, DiscardExternalQuarantine(ref, "r1", owner))
}
