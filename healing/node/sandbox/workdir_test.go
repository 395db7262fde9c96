package sandbox

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestCleanWorkDirsRemovesOnlyServerFiles checks that a killed server's files are removed, including the relay logs of
// its channels. Its error log, unknown files and the targets of symlinks stay. Nothing is removed while a server may be
// running.
func TestCleanWorkDirsRemovesOnlyServerFiles(t *testing.T) {
	area := t.TempDir()
	dir := filepath.Join(area, workDirName, roleTestStart)
	old := filepath.Join(area, "old", "r1")
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(os.MkdirAll(filepath.Join(dir, "tmp", "#innodb_temp"), 0o700))
	check(os.MkdirAll(old, 0o700))
	for _, name := range []string{"relay.index", "relay.000001", "relay-orders.000017", "relay-orders.index", "master-orders.info", "relay-log-orders.info",
		"master.info", "multi-master.info", "relay-log.info", "binlog.000001", "mysqld.err", "notes.txt", processRecordName} {
		check(os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	check(os.WriteFile(filepath.Join(old, "relay.000001"), nil, 0o600))
	check(os.Symlink(filepath.Join("..", "old", "r1"), filepath.Join(area, workDirName, roleScratch)))
	names := func(dir string) (out []string) {
		entries, err := os.ReadDir(dir)
		check(err)
		for _, e := range entries {
			out = append(out, e.Name())
		}
		return out
	}
	if err := CleanWorkDirs(area); err == nil || len(names(dir)) != 14 {
		t.Errorf("beside a server that may run: %v, %v", err, names(dir))
	}
	check(os.Remove(filepath.Join(dir, processRecordName)))
	if err := CleanWorkDirs(area); err == nil || len(names(old)) != 1 {
		t.Errorf("through a link: %v, %v", err, names(old))
	}
	check(os.Remove(filepath.Join(area, workDirName, roleScratch)))
	check(CleanWorkDirs(area))
	if got := names(dir); !slices.Equal(got, []string{"mysqld.err", "notes.txt"}) {
		t.Errorf("left: %v", got)
	}
	check(CleanWorkDirs(filepath.Join(area, "none")))
}
