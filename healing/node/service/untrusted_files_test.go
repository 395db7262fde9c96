package service

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestPIDFileMustBeARegularFile replaces the pid file with other kinds of files, as mysqld's user could. Reading them
// must fail, and must not block.
func TestPIDFileMustBeARegularFile(t *testing.T) {
	dir := t.TempDir()
	real := filepath.Join(dir, "real")
	if err := os.WriteFile(real, []byte(strconv.Itoa(os.Getpid())), 0o600); err != nil {
		t.Fatal(err)
	}
	if pid, err := readPIDFile(real); pid != os.Getpid() || err != nil {
		t.Errorf("a pid file: %d, %v", pid, err)
	}
	for kind, put := range map[string]func(path string) error{
		"pipe":             func(path string) error { return unix.Mkfifo(path, 0o666) },
		"link to a device": func(path string) error { return os.Symlink("/dev/zero", path) },
		"link":             func(path string) error { return os.Symlink(real, path) },
		"directory":        func(path string) error { return os.Mkdir(path, 0o700) },
	} {
		path := filepath.Join(t.TempDir(), "mysqld.pid")
		if err := put(path); err != nil {
			t.Fatal(err)
		}
		done := make(chan pidEvidence, 1)
		go func() {
			pid, err := readPIDFile(path)
			done <- pidEvidence{sourcePIDFile, pid, err}
		}()
		select {
		case w := <-done:
			if w.err == nil || w.pid != 0 {
				t.Errorf("%s: %+v", kind, w)
			}
		case <-time.After(20 * time.Second):
			t.Fatalf("%s: it waits", kind)
		}
	}
}

func TestRemoveSocketFollowsNoSymlink(t *testing.T) {
	dir, elsewhere := t.TempDir(), t.TempDir()
	theirs := filepath.Join(elsewhere, "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: theirs})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "s")
	if err := os.Symlink(theirs, path); err != nil {
		t.Fatal(err)
	}
	if err := removeSocket(t.Context(), path, 1); err == nil {
		t.Error("a link was taken for a socket")
	}
	if _, err := os.Lstat(theirs); err != nil {
		t.Error(err)
	}
	if err := removeSocket(t.Context(), theirs, 1); err != nil {
		t.Error(err)
	}
	if _, err := os.Lstat(theirs); err == nil {
		t.Error("a dead socket is still there")
	}
}
