package service

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/stall"

	"golang.org/x/sys/unix"
)

// fakeManager is a service manager that runs as a program, with the arguments VERB DIR COMMAND…. The file DIR/mode-VERB
// can make it hang, fail or do nothing.
func fakeManager(args []string) int {
	verb, dir, command := args[0], args[1], args[2:]
	mode, _ := os.ReadFile(filepath.Join(dir, "mode-"+verb))
	switch strings.TrimSpace(string(mode)) {
	case "hang":
		child := exec.Command("/bin/sleep", "60") // a grandchild that keeps the output open
		child.Stdout = os.Stdout
		if child.Start() != nil {
			return 99
		}
		_ = os.WriteFile(filepath.Join(dir, "grandchild"), []byte(strconv.Itoa(child.Process.Pid)), 0o600)
		time.Sleep(time.Hour) // without cgo, the runtime would abort an empty select as a deadlock
		return 96
	case "fail":
		fmt.Println("first line")
		fmt.Println("unit is masked")
		return 1
	case "nothing":
		return 0
	}
	pidFile := filepath.Join(dir, "manager.pid")
	data, _ := os.ReadFile(pidFile)
	pid, _ := strconv.Atoi(string(data))
	stat, err := proc.ReadStat(pid)
	running := pid != 0 && err == nil && stat.State != 'Z'
	switch verb {
	case "start":
		if running {
			return 0
		}
		cred, err := CredentialFromUserOption(command)
		if err != nil {
			return 98
		}
		cmd := exec.Command(command[0], command[1:]...)
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Credential: cred}
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr // the server holds the pipe
		if err := cmd.Start(); err != nil {
			fmt.Println(err)
			return 97
		}
		_ = os.WriteFile(pidFile, []byte(strconv.Itoa(cmd.Process.Pid)), 0o600)
	case "stop":
		_ = os.WriteFile(filepath.Join(dir, "stopped"), nil, 0o600)
		if running {
			_ = unix.Kill(pid, unix.SIGTERM)
		}
	case "status":
		if !running {
			return statusNotRunning
		}
	}
	return 0
}

func newCommand(t *testing.T, s *server) (*Command, string) {
	t.Helper()
	dir := t.TempDir()
	call := func(verb string) []string {
		return append([]string{filepath.Join(sharedDir, "mysqld"), "as-manager", verb, dir}, s.command...)
	}
	c, err := NewCommand(CommandOptions{
		Start: call("start"), Stop: call("stop"), Status: call("status"),
		Timeout: 10 * time.Second, StopTimeout: 10 * time.Second, Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	// The servers become orphans, which this process adopts and must reap.
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ctx.Err() == nil {
			if pid := managedPID(dir); pid != 0 {
				_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil)
			}
			time.Sleep(5 * time.Millisecond)
		}
	}()
	t.Cleanup(func() {
		if pid := managedPID(dir); pid != 0 && isAlive(pid) {
			_ = unix.Kill(pid, unix.SIGKILL)
			waitFor(t, "the server to go", func() bool { return !isAlive(pid) })
		}
		cancel()
		<-done
	})
	return c, dir
}

func managedPID(dir string) int {
	data, _ := os.ReadFile(filepath.Join(dir, "manager.pid"))
	pid, _ := strconv.Atoi(string(data))
	return pid
}

func TestCommandStopsAndStartsTheServer(t *testing.T) {
	for _, how := range []StopMode{Kill, Shutdown} {
		t.Run(string(how), func(t *testing.T) {
			s := newServer(t)
			c, dir := newCommand(t, s)
			st, err := c.Status(t.Context())
			must(t, err)
			if st.Running || st.Managed != "command" {
				t.Fatalf("status %+v", st)
			}
			must(t, c.InhibitStart(t.Context()))
			if !exists(filepath.Join(dir, "stopped")) {
				t.Fatal("the manager was not told to hold")
			}
			must(t, c.Start(t.Context()))
			waitFor(t, "the server", func() bool { return s.pid() != 0 })
			must(t, os.WriteFile(filepath.Join(dir, "mode-start"), []byte("fail"), 0o600))
			must(t, c.Start(t.Context())) // a running server is not started again
			must(t, os.Remove(filepath.Join(dir, "mode-start")))
			must(t, os.Remove(filepath.Join(dir, "stopped")))
			p := s.find(t)
			must(t, c.InhibitStart(t.Context()))
			if exists(filepath.Join(dir, "stopped")) || !isAlive(p.PID) {
				t.Fatal("the hold stopped a running server")
			}
			must(t, c.Stop(t.Context(), p, how))
			if !exists(filepath.Join(dir, "stopped")) {
				t.Error("the manager does not know")
			}
			if isAlive(p.PID) || exists(s.locator.Socket) || exists(s.locator.Socket+".lock") {
				t.Error("something is left")
			}
			must(t, c.Start(t.Context()))
			if pid := managedPID(dir); pid == p.PID || !isAlive(pid) {
				t.Errorf("process %d", pid)
			}
		})
	}
}

func TestCommandReportsManagerFailures(t *testing.T) {
	s := newServer(t)
	c, dir := newCommand(t, s)
	mode := func(verb, what string) {
		t.Helper()
		must(t, os.WriteFile(filepath.Join(dir, "mode-"+verb), []byte(what), 0o600))
	}
	mode("status", "fail")
	_, err := c.Status(t.Context())
	wantError(t, err, nil, "unit is masked")
	if strings.Contains(err.Error(), "first line") {
		t.Errorf("more than the last line: %v", err)
	}
	if err := c.InhibitStart(t.Context()); err == nil {
		t.Error("held without knowing")
	}
	mode("status", "")
	mode("start", "nothing") // the command succeeds without starting anything
	c.opts.Timeout = 1500 * time.Millisecond
	wantError(t, c.Start(t.Context()), context.DeadlineExceeded, "is not running")
	c.opts.Timeout = 10 * time.Second
	mode("start", "")
	must(t, c.Start(t.Context()))
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	p := s.find(t)
	mode("stop", "fail")
	wantError(t, c.Stop(t.Context(), p, Shutdown), nil, "unit is masked")
	if !isAlive(p.PID) {
		t.Error("a shutdown that failed ended the server")
	}
}

// TestCommandAndItsChildrenAreKilledAtTheDeadline checks that the whole process group is killed, and that a grandchild
// is not waited for.
func TestCommandAndItsChildrenAreKilledAtTheDeadline(t *testing.T) {
	s := newServer(t)
	c, dir := newCommand(t, s)
	must(t, os.WriteFile(filepath.Join(dir, "mode-status"), []byte("hang"), 0o600))
	c.opts.Timeout = time.Second
	begun := time.Now()
	_, err := c.Status(t.Context())
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("error %v", err)
	}
	if took := time.Since(begun); took > 5*time.Second {
		t.Errorf("took %v", took)
	}
	data, err := os.ReadFile(filepath.Join(dir, "grandchild"))
	must(t, err)
	pid, err := strconv.Atoi(string(data))
	must(t, err)
	waitFor(t, "the grandchild to die", func() bool {
		_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil)
		return !isAlive(pid)
	})
}

func TestNewCommandChecksItsOptions(t *testing.T) {
	argv := []string{"/bin/true"}
	good := CommandOptions{Start: argv, Stop: argv, Status: argv, Timeout: 1, StopTimeout: 1, Logger: slog.New(slog.DiscardHandler)}
	for name, spoil := range map[string]func(*CommandOptions){
		"no start":   func(o *CommandOptions) { o.Start = nil },
		"relative":   func(o *CommandOptions) { o.Stop = []string{"systemctl"} },
		"no status":  func(o *CommandOptions) { o.Status = []string{""} },
		"no timeout": func(o *CommandOptions) { o.Timeout = 0 },
		"no logger":  func(o *CommandOptions) { o.Logger = nil },
	} {
		o := good
		spoil(&o)
		if _, err := NewCommand(o); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestCappedOutputKeepsTheEnd(t *testing.T) {
	var c tailBuffer
	for i := range 3000 {
		fmt.Fprintf(&c, "line %d\n", i)
	}
	if len(c.buf) > maxOutput || c.lastLine() != "line 2999" {
		t.Fatalf("%d bytes, last %q", len(c.buf), c.lastLine())
	}
}

// An init script waits for mysqld's recovery, which may take much longer than the timeout.
func TestStartCommandRunsWhileTheServerMakesProgress(t *testing.T) {
	recovery, err := proc.Start(exec.Command("dd", "if=/dev/zero", "of=/dev/null"), proc.ChildOptions{})
	must(t, err)
	defer func() { _ = recovery.Kill() }()

	c, _ := newCommand(t, newServer(t))
	c.opts.Start = []string{"/bin/sleep", "2"}
	c.opts.Timeout = 500 * time.Millisecond
	c.opts.ServerPID = stall.Process(recovery.PID)
	must(t, c.runStartCommand(t.Context()))

	recovery.Signal(unix.SIGSTOP)
	wantError(t, c.runStartCommand(t.Context()), stall.ErrStalled, "made no progress")
}
