package install

import (
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"resilver/config/secret"
)

// TestUntrustedProcessIsIgnored checks that a process that any user could have started is not taken for the server.
func TestUntrustedProcessIsIgnored(t *testing.T) {
	if os.Geteuid() != 0 { // only root can start processes as other users, so this test's own process is used
		if err := (Process{}).checkTrusted(t.Context(), os.Getpid()); err == nil {
			t.Error("a program of an ordinary user is vouched for")
		}
		return
	}
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(sleep)
	if err != nil {
		t.Fatal(err)
	}
	theirs := filepath.Join(t.TempDir(), "mysqld")
	if err := errors.Join(os.WriteFile(theirs, text, 0o755), os.Chown(theirs, 1234, 1234)); err != nil { //nolint:gosec // a program
		t.Fatal(err)
	}
	for _, c := range []struct {
		program string
		uid     uint32
		want    string
	}{{sleep, 101, ""}, {sleep, 0, ""}, {sleep, 1234, "belongs to an ordinary user (1234)"}, {theirs, 0, "users other than root can modify the binary"}} {
		cmd := exec.CommandContext(t.Context(), c.program, "60")
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: c.uid, Gid: c.uid}}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		found, why := filterTrusted(t.Context(), []Process{{PID: cmd.Process.Pid, Socket: "/run/s.sock"}})
		if (len(found) == 1) != (c.want == "") || why != nil && !strings.Contains(why.Error(), c.want) {
			t.Errorf("%s as %d: %v, %v", c.program, c.uid, found, why)
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
}

// TestNoLoginIsSentToAnotherProcess checks that a process that has taken over mysqld's socket receives nothing, not
// even a user name.
func TestNoLoginIsSentToAnotherProcess(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s.sock")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	said := make(chan string, 1)
	go func() {
		conn, err := l.Accept()
		if err != nil {
			said <- err.Error()
			return
		}
		_, _ = conn.Write([]byte("\x4a\x00\x00\x00\x0a9.7.0\x00")) // a server speaks first
		heard, _ := io.ReadAll(conn)
		said <- string(heard)
	}()
	// The test binary is made world-writable, so that it is untrusted even if root runs the test.
	program, err := os.Executable()
	if err == nil {
		err = os.Chmod(program, 0o777) //nolint:gosec // so that others may change it
	}
	if err != nil {
		t.Fatal(err)
	}
	_, err = InspectServer(t.Context(), Process{PID: os.Getppid(), Socket: socket}, Login{User: "root", Password: secret.New("told to nobody")})
	if err == nil || !strings.Contains(err.Error(), "no longer belongs to mysqld") {
		t.Errorf("it went on: %v", err)
	}
	if heard := <-said; heard != "" {
		t.Errorf("another process was told %q", heard)
	}
}
