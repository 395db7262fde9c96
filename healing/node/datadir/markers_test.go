package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A symbolic link in place of the marker is not followed.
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

// A decision from before the marker was written was about other data.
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
		if got, err := FindPersistedWritable(p.Live.Ref); err != nil || got != want {
			t.Errorf("%s: %q %v, want %q", text, got, err, want)
		}
	}
	writeFile(t, path, "not JSON")
	if _, err := FindPersistedWritable(p.Live.Ref); err == nil {
		t.Error("a damaged file says nothing")
	}
}

// A directory with the marker's name must not block starts forever.
func TestUnmarkNoStartRemovesDirectory(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, NoStartMarkerName, "x", "y"), "")
	must(t, MarkNoStart(dir, "r1"))
	if marked, _, err := ReadNoStartMarker(dir); err != nil || !marked {
		t.Fatalf("marked: %t, %v", marked, err)
	}
	must(t, UnmarkNoStart(dir))
	if marked, _, err := ReadNoStartMarker(dir); err != nil || marked {
		t.Errorf("marked: %t, %v", marked, err)
	}
}
