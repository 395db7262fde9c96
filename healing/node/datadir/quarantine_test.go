package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// setQuarantinedSince changes the time in the metadata of an old datadir.
func setQuarantinedSince(t *testing.T, p StagingArea, id string, begin time.Time) {
	t.Helper()
	quarantine := openDir(t, p.Path(NameOld))
	k, err := readMetadata(quarantine, id)
	must(t, err)
	k.Since = begin.UTC().Truncate(time.Millisecond)
	must(t, writeMetadata(quarantine, k))
}

func TestQuarantineAndPrune(t *testing.T) {
	p, _ := setUp(t)
	begin := time.Now()
	for i, id := range []string{"r1", "r2", "r3"} {
		newDatadir(t, p.Path(NameNew), id)
		if _, err := p.Quarantine(QuarantineRequest{ID: id, Old: mustRef(t, p.Live.Path)}); err == nil {
			t.Fatal("the live datadir went into quarantine")
		}
		live := exchangeDatadirs(t, p)
		moved, err := p.Quarantine(QuarantineRequest{ID: id, Old: live})
		must(t, err)
		setQuarantinedSince(t, p, id, begin.Add(time.Duration(i)*time.Hour))
		again, err := p.Quarantine(QuarantineRequest{ID: id, Old: live})
		must(t, err)
		if !moved.Same(live) || moved != again || mustRef(t, p.Path("old/"+id)) != moved || exists(p.Path(NameNew)) {
			t.Fatalf("moved %v, again %v", moved, again)
		}
	}
	if _, err := p.Quarantine(QuarantineRequest{ID: "../x", Old: p.Live.Ref}); err == nil {
		t.Error("an id with a path was accepted")
	}
	must(t, os.Mkdir(p.Path("old/by-hand"), 0o750)) // not created by resilver
	kept, err := p.ListQuarantined()
	must(t, err)
	if len(kept) != 3 || kept[0].ID != "r3" || kept[2].ID != "r1" {
		t.Fatalf("kept %+v", kept)
	}
	prune := func(l PruneLimits, want ...string) {
		t.Helper()
		removed, err := p.Prune(l)
		must(t, err)
		if len(removed) != len(want) {
			t.Fatalf("removed %+v, wanted %v", removed, want)
		}
		for i, k := range removed {
			if k.ID != want[i] || exists(k.Ref.Path) || exists(k.Ref.Path+".json") {
				t.Fatalf("removed %+v, wanted %v", removed, want)
			}
		}
	}
	now := begin.Add(4 * time.Hour)
	wanted := func(n int64) func(int64) int64 { return func(int64) int64 { return n } }
	prune(PruneLimits{Now: now, Retention: 10 * time.Hour})
	prune(PruneLimits{Now: now, Retention: 10 * time.Hour, MinFree: wanted(1)})
	prune(PruneLimits{Now: now, Retention: 3*time.Hour + time.Minute}, "r1")
	prune(PruneLimits{Now: now, Retention: 10 * time.Hour, MinFree: wanted(1 << 62)}, "r2")
	prune(PruneLimits{Now: now, Retention: time.Second, MinFree: wanted(1 << 62)}) // never the newest
	if !exists(p.Path("old/by-hand")) {
		t.Error("removed what is not ours")
	}
}

// A metadata file applies only to the inode that it names.
func TestPruneRefusesReplacedDirectory(t *testing.T) {
	p, _ := setUp(t)
	newDatadir(t, p.Path(NameNew), "new")
	live := exchangeDatadirs(t, p)
	moved, err := p.Quarantine(QuarantineRequest{ID: "r1", Old: live})
	must(t, err)
	must(t, os.Rename(p.Path("old/r1"), p.Path("old/saved")))
	newDatadir(t, p.Path("old/r1"), "the operator's")
	kept, err := p.ListQuarantined()
	must(t, err)
	if len(kept) != 0 {
		t.Errorf("kept %+v", kept)
	}
	if err := p.deleteQuarantined(Quarantined{ID: "r1", Ref: moved}); !errors.Is(err, ErrDirReplaced) || !exists(p.Path("old/r1")) || !exists(p.Path("old/saved")) {
		t.Fatalf("pruned: %v", err)
	}
}

// An archive is listed in its datadir's metadata, and is deleted after that datadir, never before. It can be discarded
// if the datadir is not replaced after all.
func TestArchiveIsDeletedWithItsDatadir(t *testing.T) {
	p, base := setUp(t)
	keep := func(id string) Archive {
		t.Helper()
		a, err := p.EnsureArchive(id)
		must(t, err)
		must(t, a.Create("log", func(f *os.File) error { _, err := f.WriteString("events"); return err }))
		must(t, a.Replace("manifest.json", []byte("{}")))
		must(t, a.Replace("manifest.json", []byte(`{"version":1}`)))
		return a
	}
	a := keep("r1")
	uid, gid := datadirOwner()
	for _, name := range []string{"", "log", "manifest.json"} {
		var st unix.Stat_t
		must(t, unix.Lstat(filepath.Join(a.Ref.Path, name), &st))
		if int(st.Uid) != uid || int(st.Gid) != gid || st.Mode&0o007 != 0 {
			t.Errorf("%q belongs to %d:%d, mode %o", name, st.Uid, st.Gid, st.Mode)
		}
	}
	if err := a.Create("log", func(*os.File) error { return nil }); err == nil {
		t.Error("a file was written over")
	}
	must(t, os.WriteFile(filepath.Join(base, "outside"), []byte("x"), 0o600))
	must(t, os.Symlink(filepath.Join(base, "outside"), filepath.Join(a.Ref.Path, "link")))
	if err := a.Create("link", func(f *os.File) error { _, err := f.WriteString("spoiled"); return err }); err == nil {
		t.Error("a link was followed")
	}
	begin := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for i, id := range []string{"r1", "r2"} {
		newDatadir(t, p.Path(NameNew), id)
		_, err := p.Quarantine(QuarantineRequest{ID: id, Old: exchangeDatadirs(t, p)})
		must(t, err)
		setQuarantinedSince(t, p, id, begin.Add(time.Duration(i)*time.Hour))
	}
	kept, err := p.ListQuarantined()
	must(t, err)
	if len(kept) != 2 || kept[1].Archive == nil || !kept[1].Archive.Same(a.Ref) || kept[1].Note == "" || kept[0].Archive != nil {
		t.Fatalf("kept %+v", kept)
	}
	// A datadir that cannot be deleted keeps its archive.
	must(t, os.Rename(p.Path("old/r1"), p.Path("old/saved")))
	must(t, os.Mkdir(p.Path("old/r1"), 0o750))
	if err := p.deleteQuarantined(kept[1]); err == nil || !exists(a.Ref.Path) {
		t.Errorf("the archive went before its datadir: %v", err)
	}
	must(t, os.Remove(p.Path("old/r1")))
	must(t, os.Rename(p.Path("old/saved"), p.Path("old/r1")))
	removed, err := p.Prune(PruneLimits{Now: begin.Add(10 * time.Hour), Retention: time.Hour})
	must(t, err)
	if len(removed) != 1 || exists(a.Ref.Path) || exists(p.Path("old/r1")) || exists(p.Path("old/r1.json")) || !exists(filepath.Join(base, "outside")) {
		t.Errorf("removed %+v", removed)
	}
	// If the operator has removed the datadir, its archive and metadata stay.
	left := keep("r2")
	quarantine := openDir(t, p.Path(NameOld))
	gone := Quarantined{ID: "r2", Ref: kept[0].Ref, Since: begin, Archive: &left.Ref}
	must(t, writeMetadata(quarantine, gone))
	must(t, p.Discard(kept[0].Ref))
	removed, err = p.Prune(PruneLimits{Now: begin.Add(10 * time.Hour), Retention: time.Hour})
	must(t, err)
	if len(removed) != 0 || !exists(left.Ref.Path) || !exists(p.Path("old/r2.json")) {
		t.Errorf("what the operator left was removed: %+v", removed)
	}
	// The process crashed after deleting the datadir, but before deleting its archive.
	must(t, p.markDeleting(gone))
	removed, err = p.Prune(PruneLimits{Now: begin, Retention: time.Hour})
	must(t, err)
	if len(removed) != 1 || exists(left.Ref.Path) || exists(p.Path("old/r2.json")) {
		t.Errorf("what a death in the middle left is still there: %+v", removed)
	}
	b := keep("r3")
	must(t, p.DiscardArchive("r3"))
	must(t, p.DiscardArchive("r3"))
	if exists(b.Ref.Path) {
		t.Error("the archive of a datadir that stays is still there")
	}
}

// The archive of the restored datadir passes to the datadir that takes its place in quarantine.
func TestArchiveStaysInQuarantineAfterRollback(t *testing.T) {
	p, _ := setUp(t)
	newDatadir(t, p.Path(NameNew), "new")
	a, err := p.EnsureArchive("r1")
	must(t, err)
	must(t, a.Replace("manifest.json", []byte("{}")))
	back, err := p.Quarantine(QuarantineRequest{ID: "r1", Old: exchangeDatadirs(t, p)})
	must(t, err)
	leaving := QuarantineRequest{ID: "r2", Old: mustRef(t, p.Live.Path).At(back.Path), RestoredID: "r1"}
	_, err = p.Quarantine(leaving)
	wantError(t, err, "have not been swapped")
	must(t, unix.Renameat2(unix.AT_FDCWD, p.Live.Path, unix.AT_FDCWD, back.Path, unix.RENAME_EXCHANGE))
	for range 2 {
		_, err = p.Quarantine(leaving)
		must(t, err)
	}
	kept, err := p.ListQuarantined()
	must(t, err)
	if len(kept) != 1 || kept[0].ID != "r2" || kept[0].Archive == nil || !exists(filepath.Join(kept[0].Archive.Path, "manifest.json")) || exists(back.Path+".json") {
		t.Errorf("kept %+v", kept)
	}
}

func TestPermanentArchiveOutlastsItsDatadir(t *testing.T) {
	p, _ := setUp(t)
	archive, err := p.EnsureArchive("r1")
	must(t, err)
	must(t, archive.Replace("manifest.json", []byte("{}")))
	must(t, archive.KeepForever())

	begin := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for i, id := range []string{"r1", "r2"} {
		newDatadir(t, p.Path(NameNew), id)
		_, err := p.Quarantine(QuarantineRequest{ID: id, Old: exchangeDatadirs(t, p)})
		must(t, err)
		setQuarantinedSince(t, p, id, begin.Add(time.Duration(i)*time.Hour))
	}

	for range 2 { // the second time, the archive has no metadata
		_, err := p.Prune(PruneLimits{Now: begin.AddDate(10, 0, 0), Retention: time.Hour})
		must(t, err)
	}
	if exists(p.Path("old/r1")) || !exists(filepath.Join(archive.Ref.Path, "manifest.json")) {
		t.Error("want the datadir deleted and its archive kept")
	}
}
