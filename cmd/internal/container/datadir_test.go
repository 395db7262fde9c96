package container

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// createFiles creates empty files, and directories for names that end with a slash.
func createFiles(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		parent, file := filepath.Split(dir + "/" + name)
		err := os.MkdirAll(parent, 0o755)
		if file != "" {
			err = errors.Join(err, os.WriteFile(filepath.Join(parent, file), nil, 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestVolumeIsEmptyOnlyWithoutPossibleData matters because a new datadir is created only in an empty volume.
func TestVolumeIsEmptyOnlyWithoutPossibleData(t *testing.T) {
	for _, c := range []struct {
		in   []string
		want volumeState
	}{
		{nil, noData},
		{[]string{"lost+found/", partialDirName + "/ibdata1"}, noData},
		{[]string{completeDirName + "/mysql/", "ibdata1"}, noData},            // an interrupted move
		{[]string{completeDirName + "/mysql/", "mysql/", "ibdata1"}, hasData}, // other data was copied in meanwhile
		{[]string{completeDirName + "/ibdata1", completeDirName + "/mysql/", "ibdata1", "shop/"}, foreignData},
		{[]string{"mysql/", "ibdata1"}, hasData},
		{[]string{"ibdata1"}, foreignData},
		{[]string{".resilver/old/1/mysql/"}, foreignData}, // an interrupted swap whose journal is lost
		{[]string{"backup.tar"}, foreignData},
	} {
		dir := t.TempDir()
		createFiles(t, dir, c.in...)
		if got, names, err := inspectVolume(dir); got != c.want || err != nil || (names != "") != (c.want == foreignData) {
			t.Errorf("%q: %s (%s), %v; want %s", c.in, got, names, err, c.want)
		}
	}
	if got, _, err := inspectVolume(filepath.Join(t.TempDir(), "none")); got != noData || err != nil {
		t.Errorf("no directory: %s, %v", got, err)
	}
}

// TestInterruptedMoveResumes simulates an interruption after each entry.
func TestInterruptedMoveResumes(t *testing.T) {
	names := []string{"ibdata1", "mysql/user.MYD", "undo001", "sys/sys.frm"}
	for done := range 4 {
		dir := t.TempDir()
		createFiles(t, filepath.Join(dir, completeDirName), names...)
		for _, name := range []string{"ibdata1", "sys", "undo001"}[:done] {
			if err := os.Rename(filepath.Join(dir, completeDirName, name), filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		if has, _, err := inspectVolume(dir); has != noData || err != nil {
			t.Errorf("after %d entries the datadir counts as %s, %v", done, has, err)
		}
		if err := moveEntries(filepath.Join(dir, completeDirName), dir); err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) != 4 || !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == systemSchema }) {
			t.Errorf("after %d entries: %v, %v", done, entries, err)
		}
	}
}
