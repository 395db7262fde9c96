package container

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// put makes empty files and, where a name ends with /, directories.
func put(t *testing.T, dir string, names ...string) {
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

// TestContentsOf: only where there is nothing that could be data is a new datadir made.
func TestContentsOf(t *testing.T) {
	for _, c := range []struct {
		in   []string
		want volumeState
	}{
		{nil, noData},
		{[]string{"lost+found/", halfMade + "/ibdata1"}, noData},
		{[]string{wholeMade + "/mysql/", "ibdata1"}, noData},            // which are moved into their place
		{[]string{wholeMade + "/mysql/", "mysql/", "ibdata1"}, hasData}, // somebody has put others there
		{[]string{wholeMade + "/ibdata1", wholeMade + "/mysql/", "ibdata1", "shop/"}, foreignData},
		{[]string{"mysql/", "ibdata1"}, hasData},
		{[]string{"ibdata1"}, foreignData},
		{[]string{".resilver/old/1/mysql/"}, foreignData}, // an exchange that was cut off, and its journal lost
		{[]string{"backup.tar"}, foreignData},
	} {
		dir := t.TempDir()
		put(t, dir, c.in...)
		if got, names, err := contentsOf(dir); got != c.want || err != nil || (names != "") != (c.want == foreignData) {
			t.Errorf("%q: %s (%s), %v; want %s", c.in, got, names, err, c.want)
		}
	}
	if got, _, err := contentsOf(filepath.Join(t.TempDir(), "none")); got != noData || err != nil {
		t.Errorf("no directory: %s, %v", got, err)
	}
}

// TestMoveEntries is cut off after every entry, and goes on.
func TestMoveEntries(t *testing.T) {
	names := []string{"ibdata1", "mysql/user.MYD", "undo001", "sys/sys.frm"}
	for done := range 4 {
		dir := t.TempDir()
		put(t, filepath.Join(dir, wholeMade), names...)
		for _, name := range []string{"ibdata1", "sys", "undo001"}[:done] {
			if err := os.Rename(filepath.Join(dir, wholeMade, name), filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		if has, _, err := contentsOf(dir); has != noData || err != nil {
			t.Errorf("after %d entries the datadir counts as %s, %v", done, has, err)
		}
		if err := moveEntries(filepath.Join(dir, wholeMade), dir); err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) != 4 || !slices.ContainsFunc(entries, func(e os.DirEntry) bool { return e.Name() == systemName }) {
			t.Errorf("after %d entries: %v, %v", done, entries, err)
		}
	}
}
