package install

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestMissingBackupToolIsReported checks that the message has the command that installs mariadb-backup, and that only
// provisioning an empty server is refused.
func TestMissingBackupToolIsReported(t *testing.T) {
	root := t.TempDir()
	put := func(names ...string) {
		t.Helper()
		for _, name := range names {
			path := filepath.Join(root, "usr/bin", name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o700)); err != nil { //nolint:gosec // programs
				t.Fatal(err)
			}
		}
	}
	planned := func(empty bool) ([]string, error) {
		s := &Server{isNewReplica: empty}
		s.Observation.Flavor = "mariadb"
		p := &planner{Options: Options{Machine: Machine{Root: root}, Server: s, Provision: true}}
		err := p.checkBackupTool(t.Context())
		return p.Notes, err
	}
	for _, c := range []struct{ has, want string }{{"true", "install the package mariadb-backup"}, {"dnf", "`sudo dnf install mariadb-backup`"}, {"apt-get", "`sudo apt-get install mariadb-backup`"}} {
		put(c.has)
		if notes, err := planned(false); err != nil || !slices.ContainsFunc(notes, func(note string) bool { return strings.Contains(note, c.want) }) {
			t.Errorf("with %s: %v, %v", c.has, notes, err)
		}
		if _, err := planned(true); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("an empty server with %s: %v", c.has, err)
		}
	}
	put("mariadb-backup", "mbstream")
	if notes, err := planned(true); err != nil || len(notes) > 0 {
		t.Errorf("it is there: %v, %v", notes, err)
	}
}
