package storetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// Mount is a FUSE file system that can hang, like a share whose file server is unreachable.
type Mount struct {
	Dir    string
	server *os.Process
}

// StartMount mounts an empty directory until the test ends. It needs root. It uses unionfs-fuse, because that takes part
// in every close(2), as network file systems do.
func StartMount(t testing.TB) *Mount {
	t.Helper()
	backing, dir := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(backing, ".mounted"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	server := exec.Command("unionfs", "-f", backing+"=RW", dir)
	server.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := server.Start(); err != nil {
		t.Fatalf("%v: run `make disks`", err)
	}
	t.Cleanup(func() {
		_ = server.Process.Kill() // fails every call that still waits
		_ = server.Wait()
		_ = syscall.Unmount(dir, syscall.MNT_DETACH)
	})

	deadline := time.Now().Add(30 * time.Second)
	for os.Remove(filepath.Join(dir, ".mounted")) != nil {
		if time.Now().After(deadline) {
			t.Fatal("unionfs has not mounted " + dir + ": it needs root and /dev/fuse")
		}
		time.Sleep(10 * time.Millisecond)
	}
	return &Mount{Dir: dir, server: server.Process}
}

// Hang blocks every access to the file system until Resume.
func (m *Mount) Hang() {
	_ = m.server.Signal(syscall.SIGSTOP)
	_, _ = syscall.Wait4(m.server.Pid, nil, syscall.WUNTRACED, nil)
}

// Resume undoes Hang.
func (m *Mount) Resume() { _ = m.server.Signal(syscall.SIGCONT) }
