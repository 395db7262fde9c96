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

// TestReplacedRowsAreAppendedAndPrunedByAge: they are added to, for the datadir's owner alone, and go by their age.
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

func addRows(f *os.File, err error) error {
	if err != nil {
		return err
	}
	_, err = f.WriteString("x")
	return errors.Join(err, f.Close())
}

// TestHardLinkedBackupIsToleratedAndUnchanged: where cp -al has given every file a second name, rows are
// still added to, a copy gets what is preserved, and the old datadir is locked, kept and
// found again. The backup stays as it was.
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

// TestRepairMarkerIsWrittenReadAndRemoved: it is written anew, read, and removed; a link in its
// place is not followed.
func TestRepairMarkerIsWrittenReadAndRemoved(t *testing.T) {
	place, _ := setUp(t)
	dir := place.Live.Path
	if text, err := ReadRepairMarker(dir); text != nil || err != nil {
		t.Fatal(text, err)
	}
	for _, text := range []string{"one", "two"} {
		if err := WriteRepairMarker(dir, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadRepairMarker(dir); string(got) != text || err != nil {
			t.Fatalf("%s, %v", got, err)
		}
	}
	if err := errors.Join(RemoveRepairMarker(dir), RemoveRepairMarker(dir)); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("/etc/passwd", filepath.Join(dir, RepairMarkerName)); err != nil {
		t.Fatal(err)
	}
	if text, err := ReadRepairMarker(dir); err == nil {
		t.Errorf("a link was followed: %s", text)
	}
}

// TestRepairMarkerIsRemovedOnlyByLaterDecision: one from before the note was written is about other
// data.
func TestRepairMarkerIsRemovedOnlyByLaterDecision(t *testing.T) {
	dir := t.TempDir()
	if settled, err := RemoveRepairMarkerBefore(dir, time.Now()); settled || err != nil {
		t.Errorf("without a note: %t, %v", settled, err)
	}
	if err := WriteRepairMarker(dir, []byte("x")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		decided time.Time
		settled bool
	}{{time.Now().Add(-time.Hour), false}, {time.Now().Add(time.Hour), true}} {
		settled, err := RemoveRepairMarkerBefore(dir, c.decided)
		left, _ := ReadRepairMarker(dir)
		if err != nil || settled != c.settled || (left == nil) != c.settled {
			t.Errorf("decided at %s: %t, %v, left %q", c.decided, settled, err, left)
		}
	}
}

func TestPersistedWritableFindsDisabledReadOnly(t *testing.T) {
	p, _ := setUp(t)
	path := filepath.Join(p.Live.Path, "mysqld-auto.cnf")
	for text, want := range map[string]string{
		"": "",
		`{"Version":2,"mysql_dynamic_parse_early_variables":{"super_read_only":{"Value":"ON"}}}`:  "",
		`{"Version":2,"mysql_dynamic_parse_early_variables":{"super_read_only":{"Value":"OFF"}}}`: "super_read_only",
		`{"Version":1,"mysql_server":{"read_only":{"Value":"OFF"}}}`:                              "read_only",
		`{"Version":1,"mysql_server":{"mysql_server_static_options":{"read_only":"OFF"}}}`:        "read_only",
		`{"Version":2,"mysql_dynamic_variables":{"max_connections":{"Value":"99"}}}`:              "",
	} {
		_ = os.Remove(path)
		if text != "" {
			writeFile(t, path, text)
		}
		if got, err := PersistedWritable(p.Live.Ref); err != nil || got != want {
			t.Errorf("%s: %q %v, want %q", text, got, err, want)
		}
	}
	writeFile(t, path, "not JSON")
	if _, err := PersistedWritable(p.Live.Ref); err == nil {
		t.Error("a damaged file says nothing")
	}
}

// TestUnmarkNoStartRemovesDirectory: a directory in the marker's place is no marker
// that stays for ever.
func TestUnmarkNoStartRemovesDirectory(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, MarkerName, "x", "y"), "")
	must(t, MarkNoStart(dir, "r1"))
	if marked, _, err := MarkedNoStart(dir); err != nil || !marked {
		t.Fatalf("marked: %t, %v", marked, err)
	}
	must(t, UnmarkNoStart(dir))
	if marked, _, err := MarkedNoStart(dir); err != nil || marked {
		t.Errorf("marked: %t, %v", marked, err)
	}
}
