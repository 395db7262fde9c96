package restoredir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"resilver/healing/backup"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// killedWhileMoving returns a directory as a restore leaves it that is killed after it has moved ibdata1 up.
func killedWhileMoving(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	must(t, os.MkdirAll(filepath.Join(dir, workName, unpackedName, "mysql"), 0o700))
	must(t, os.WriteFile(dir+"/ibdata1", nil, 0o600))
	info, err := os.Stat(dir + "/ibdata1")
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, workName, movesName), fmt.Appendf(nil, `{"ibdata1": %d}`, info.Sys().(*syscall.Stat_t).Ino), 0o600))
	return dir
}

func TestKilledRestoreCanBeRepeated(t *testing.T) {
	dir := killedWhileMoving(t)
	target, err := Open(dir, "")
	must(t, err)
	defer target.Close()
	if _, err := Open(dir, ""); err == nil || !strings.Contains(err.Error(), "another restore") {
		t.Errorf("a second restore: %v", err)
	}

	must(t, target.Prepare(&backup.Backup{}))
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}

func TestDataBesideKilledRestoreIsKept(t *testing.T) {
	for name, change := range map[string]func(dir string) error{
		"another file": func(dir string) error { return os.WriteFile(dir+"/notes", nil, 0o600) },
		"a replaced file": func(dir string) error {
			return errors.Join(os.WriteFile(dir+"/new", nil, 0o600), os.Rename(dir+"/new", dir+"/ibdata1"))
		},
		"everything moved": func(dir string) error { return os.Remove(filepath.Join(dir, workName, unpackedName, "mysql")) },
	} {
		dir := killedWhileMoving(t)
		must(t, change(dir))
		if _, err := Open(dir, ""); err == nil || !strings.Contains(err.Error(), "is not empty") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOnlyPlacesBelowAnEmptyLiveDatadirAreRefused(t *testing.T) {
	live := t.TempDir()
	if _, err := Open(live+"/sub", live); err == nil {
		t.Error("a subdirectory is accepted")
	}
	target, err := Open(live, live)
	must(t, err)
	target.Close()
}
