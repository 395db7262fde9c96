package sandbox

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func currentUser() CommandLine {
	return CommandLine{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
}

// withoutBlocking returns the result of do, and fails the test if do blocks, for example on a FIFO.
func withoutBlocking(t *testing.T, do func() error) error {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- do() }()
	select {
	case err := <-done:
		return err
	case <-time.After(20 * time.Second):
		t.Fatal("it waits")
		return nil
	}
}

// TestSymlinkedStagingAreaIsRefused replaces the staging area, or its parent, with a symlink, as mysqld's user could.
// Nothing behind the symlink may be created, changed or removed.
func TestSymlinkedStagingAreaIsRefused(t *testing.T) {
	base := t.TempDir()
	canary := filepath.Join(base, "canary")
	for _, name := range []string{scratchDirName, templatePrefix + "1.0", filepath.Join(workDirName, roleScratch, "tmp")} {
		check(t, os.MkdirAll(filepath.Join(canary, "area", name), 0o700))
	}
	check(t, os.Symlink("canary/area", filepath.Join(base, "last")))
	check(t, os.Symlink("canary", filepath.Join(base, "first")))
	for _, area := range []string{filepath.Join(base, "last"), filepath.Join(base, "first", "area")} {
		if w, err := openWorkDir(area, roleScratch, "", currentUser()); err == nil {
			w.close()
			t.Errorf("%s was worked in", area)
		}
		if err := CleanWorkDirs(area); err == nil {
			t.Errorf("%s was swept", area)
		}
		if _, err := KillOrphans(area); err == nil {
			t.Errorf("%s was looked into", area)
		}
	}
	if _, err := os.Stat(filepath.Join(canary, "area", workDirName, roleScratch, "tmp")); err != nil {
		t.Error(err)
	}
}

// TestFIFOsDoNotBlock puts a FIFO in the place of the staging area, of a directory or file in it, and of an option
// file.
func TestFIFOsDoNotBlock(t *testing.T) {
	work := filepath.Join("area", workDirName, roleScratch)
	for _, name := range []string{"area", filepath.Dir(work), work, filepath.Join(work, processRecordName)} {
		base := t.TempDir()
		area, fifo := filepath.Join(base, "area"), filepath.Join(base, name)
		check(t, os.MkdirAll(filepath.Dir(fifo), 0o700))
		check(t, unix.Mkfifo(fifo, 0o600))
		for what, do := range map[string]func() error{
			"swept":       func() error { return CleanWorkDirs(area) },
			"looked into": func() error { _, err := KillOrphans(area); return err },
		} {
			if withoutBlocking(t, do) == nil {
				t.Errorf("with a FIFO at %s it was %s", name, what)
			}
		}
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "my.cnf")
	check(t, os.WriteFile(file, []byte("!include fifo\n!include /dev/zero\n[mysqld]\nread_only\n"), 0o600))
	check(t, unix.Mkfifo(filepath.Join(dir, "fifo"), 0o600))
	var lines []string
	check(t, withoutBlocking(t, func() error { lines = MatchingLines([]string{"--defaults-file=" + file}, SetsReadOnly); return nil }))
	if len(lines) != 1 || lines[0] != file+":4" {
		t.Errorf("the option files say %q", lines)
	}
}

// TestKillOrphansSparesUnrelatedProcesses forges the process record, which mysqld's user can write. The record names
// another process, and a datadir that leads to that process's working directory.
func TestKillOrphansSparesUnrelatedProcesses(t *testing.T) {
	area, elsewhere := t.TempDir(), t.TempDir()
	cmd := exec.Command("sleep", "1000")
	cmd.Dir = elsewhere
	check(t, cmd.Start())
	defer func() { _ = cmd.Process.Kill(); _ = cmd.Wait() }()
	born, err := proc.RecordOf(cmd.Process.Pid)
	check(t, err)
	check(t, os.Symlink(elsewhere, filepath.Join(area, "x")))
	check(t, os.MkdirAll(filepath.Join(area, workDirName, roleScratch), 0o700))
	record := filepath.Join(area, workDirName, roleScratch, processRecordName)
	for _, datadir := range []string{filepath.Join(area, "x"), elsewhere, area + "/../" + filepath.Base(elsewhere)} {
		b, err := json.Marshal(processRecord{Record: born, Datadir: datadir})
		check(t, err)
		check(t, os.WriteFile(record, b, 0o600))
		if n, err := KillOrphans(area); n != 0 || err == nil {
			t.Errorf("%s: %d ended, %v", datadir, n, err)
		}
	}
	if err := cmd.Process.Signal(syscall.Signal(0)); err != nil {
		t.Errorf("it is gone: %v", err)
	}
	check(t, os.Remove(record))
	check(t, unix.Mkfifo(record, 0o600))
	if err := withoutBlocking(t, func() error { _, err := KillOrphans(area); return err }); err == nil {
		t.Error("a pipe was read as a record")
	}
}
