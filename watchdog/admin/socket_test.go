package admin

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestSocketPermissionsAndRemoval(t *testing.T) {
	dir := filepath.Join(tempDir(t), "run")
	socket := filepath.Join(dir, "s")
	stop := startServer(t, Options{Socket: socket, Daemon: &fakeDaemon{}})
	for path, want := range map[string]os.FileMode{socket: os.ModeSocket | 0o660, dir: os.ModeDir | 0o751} {
		info, err := os.Stat(path)
		if err != nil || info.Mode() != want {
			t.Errorf("%s: %v, %v", path, info.Mode(), err)
		}
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 1 {
		t.Errorf("left in the directory: %v", entries)
	}
	if _, err := Listen(Options{Socket: socket, Daemon: &fakeDaemon{}, Logger: slog.Default()}); err == nil || !strings.Contains(err.Error(), "another sidecar answers") {
		t.Errorf("a second server: %v", err)
	}
	dialServer(t, socket)
	stop()
	if _, err := os.Stat(socket); !os.IsNotExist(err) {
		t.Errorf("the socket is left: %v", err)
	}
	_, err := Dial(socket)
	var u *UnreachableError
	if !errors.As(err, &u) || !strings.Contains(err.Error(), "start the resilver service (`resilver run`)") {
		t.Errorf("dial: %v", err)
	}
}

func TestStaleSocketIsReplaced(t *testing.T) {
	dir := tempDir(t)
	socket := filepath.Join(dir, "s")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	if err := l.Close(); err != nil { // as a killed process leaves it
		t.Fatal(err)
	}
	_, err = Dial(socket)
	var u *UnreachableError
	if !errors.As(err, &u) || !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial a stale socket: %v", err)
	}
	startServer(t, Options{Socket: socket, Daemon: &fakeDaemon{}})
	dialServer(t, socket)
}

func TestListenRefusesUnsafePaths(t *testing.T) {
	dir := tempDir(t)
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	open := filepath.Join(dir, "open")
	if err := os.Mkdir(open, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(open, 0o777); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{file: "is not a socket", filepath.Join(open, "s"): "chmod o-w"} {
		_, err := Listen(Options{Socket: path, Daemon: &fakeDaemon{}, Logger: slog.Default()})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if data, _ := os.ReadFile(file); string(data) != "data" {
		t.Error("the file was touched")
	}
}

func TestShutdownKeepsSocketOfAnotherProcess(t *testing.T) {
	socket := filepath.Join(tempDir(t), "s")
	stop := startServer(t, Options{Socket: socket, Daemon: &fakeDaemon{}})
	if err := os.Remove(socket); err != nil {
		t.Fatal(err)
	}
	startServer(t, Options{Socket: socket, Daemon: &fakeDaemon{}})
	stop()
	dialServer(t, socket)
}
