package datadir

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// The files must also be readable only by the datadir's owner.
func TestReplacedRowsAreAppendedAndPrunedByAge(t *testing.T) {
	p, _ := setUp(t)
	for _, id := range []string{"r1", "r2"} {
		for range 2 {
			f, err := p.OpenReplacedRows(id)
			if err == nil {
				_, err = f.WriteString("x")
				err = errors.Join(err, f.Close())
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	path := func(id string) string { return filepath.Join(p.Path(NameRepairs), id+".sql") }
	info, err := os.Stat(path("r1"))
	if err != nil || info.Size() != 2 || info.Mode().Perm() != 0o600 {
		t.Fatalf("%v, %v", info, err)
	}
	if _, err := p.OpenReplacedRows("../r3"); err == nil {
		t.Error("a file outside of the area")
	}
	old := time.Now().Add(-time.Hour)
	if err := errors.Join(os.Chtimes(path("r1"), old, old), p.PruneReplacedRows(time.Now().Add(-time.Minute))); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(path("r1")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an old one stays: %v", err)
	}
	if _, err := os.Stat(path("r2")); err != nil {
		t.Errorf("a new one goes: %v", err)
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

// After cp -al has given every file a second link, rows can still be appended, preserved files are copied, and the old
// datadir can be locked, quarantined and listed. None of that changes the backup.
func TestHardLinkedBackupIsToleratedAndUnchanged(t *testing.T) {
	p, base := setUp(t)
	writeFile(t, filepath.Join(p.Live.Path, "ca-key.pem"), "root's")
	must(t, addRows(p.OpenReplacedRows("r1")))
	must(t, WriteRepairMarker(p.Live.Path, []byte("note")))
	backUp := func() (dir, was string) {
		dir = t.TempDir()
		if out, err := exec.CommandContext(t.Context(), "cp", "-al", base, dir).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return dir, snapshot(t, dir)
	}
	backup, was := backUp()
	must(t, addRows(p.OpenReplacedRows("r1")))
	if text, err := os.ReadFile(filepath.Join(p.Path(NameRepairs), "r1.sql")); string(text) != "xx" {
		t.Errorf("the rows are %q, %v", text, err)
	}
	if text, err := ReadRepairMarker(p.Live.Path); string(text) != "note" {
		t.Errorf("the note is %q, %v", text, err)
	}
	newDatadir(t, p.Path(NameNew), "new")
	staged := mustRef(t, p.Path(NameNew))
	must(t, ApplyOwnership(t.Context(), staged, p.Live, []string{"*.pem"}))
	unlock, err := LockSystemTablespace(p.Live.Path)
	must(t, err)
	must(t, unlock())
	_, err = p.Quarantine(QuarantineRequest{ID: "r1", Old: exchangeDatadirs(t, p)})
	must(t, err)
	backUp()
	_, err = readMetadata(openDir(t, p.Path(NameOld)), "r1")
	must(t, err)
	if now := snapshot(t, backup); now != was {
		t.Errorf("the backup was\n%s\nand is\n%s", was, now)
	}
}
