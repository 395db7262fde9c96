package service

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

// fakeGuard is a start guard that refuses when the test tells it to.
type fakeGuard struct {
	refuse atomic.Bool
	calls  atomic.Int64
}

func (g *fakeGuard) check(context.Context) error {
	g.calls.Add(1)
	if g.refuse.Load() {
		return errors.New("a rebuild is under way")
	}
	return nil
}

// testSupervisor is a supervisor that runs in this process.
type testSupervisor struct {
	Supervised
	guard fakeGuard
	stop  func() error // stops the supervisor, and returns the result of Run
}

func supervise(t *testing.T, command []string, prepare func(*testSupervisor, *Supervisor)) *testSupervisor {
	t.Helper()
	cred, err := CredentialFromUserOption(command)
	must(t, err)
	v := &testSupervisor{Supervised: Supervised{Socket: filepath.Join(t.TempDir(), "supervise.sock")}}
	s, err := NewSupervisor(SupervisorOptions{
		Command: command, Credential: cred, Socket: v.Socket, Guard: v.guard.check,
		Env:    []string{"PATH=/usr/bin:/bin"},
		Stdout: os.Stdout, Stderr: os.Stderr, StopTimeout: 30 * time.Second,
		Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	must(t, err)
	s.backoffMin, s.backoffMax, s.guardRetryInterval = 20*time.Millisecond, 80*time.Millisecond, 20*time.Millisecond
	if prepare != nil {
		prepare(v, s)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	stopped := false
	v.stop = func() error {
		if stopped {
			return nil
		}
		stopped = true
		cancel()
		return <-done
	}
	t.Cleanup(func() {
		if err := v.stop(); err != nil {
			t.Error(err)
		}
	})
	waitFor(t, "the supervisor's socket", func() bool { return exists(v.Socket) })
	return v
}

func (v *testSupervisor) status(t *testing.T) Status {
	t.Helper()
	st, err := v.Status(t.Context())
	must(t, err)
	return st
}

// TestSupervisorStopsAndStartsTheServer follows the steps of a rebuild: find the server, stop it, keep it stopped, and
// start it again.
func TestSupervisorStopsAndStartsTheServer(t *testing.T) {
	for _, how := range []StopMode{Kill, Shutdown} {
		t.Run(string(how), func(t *testing.T) {
			s := newServer(t)
			v := supervise(t, s.command, nil)
			waitFor(t, "the server", func() bool { return s.pid() != 0 })
			p := s.find(t)
			if st := v.status(t); !st.Running || st.PID != p.PID || st.StartInhibited || st.Managed != "supervise" {
				t.Fatalf("status %+v", st)
			}
			must(t, v.Stop(t.Context(), p, how))
			if isAlive(p.PID) || exists(s.locator.Socket) || exists(s.locator.Socket+".lock") {
				t.Fatal("Stop returned, but something is left")
			}
			if st := v.status(t); st.Running || !st.StartInhibited || st.PID != 0 || st.LastExit == "" || st.Crashes != 0 {
				t.Fatalf("status %+v", st)
			}
			if _, err := FindProcess(t.Context(), s.locator); how == Shutdown && !errors.Is(err, ErrNotRunning) {
				t.Fatalf("after the end: %v", err)
			}
			must(t, v.Start(t.Context()))
			st := v.status(t)
			if !st.Running || st.StartInhibited || st.PID == p.PID || !isAlive(st.PID) {
				t.Fatalf("status %+v", st)
			}
			must(t, v.Start(t.Context())) // running already
			waitFor(t, "the new server", func() bool { return s.pid() == st.PID })
			if n := s.starts(); n != 2 {
				t.Errorf("started %d times", n)
			}
			data, err := os.ReadFile(filepath.Join(s.datadir, "starts"))
			must(t, err)
			if !strings.Contains(string(data), "parent="+strconv.Itoa(os.Getpid())) {
				t.Errorf("MYSQLD_PARENT_PID is not the supervisor: %s", data)
			}
		})
	}
}

// TestStopRefusesAnotherProcess checks that neither the other process nor the supervisor's child is stopped.
func TestStopRefusesAnotherProcess(t *testing.T) {
	s, other := newServer(t), newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	cmd := other.run(t)
	err := v.Stop(t.Context(), other.find(t), Kill)
	wantError(t, err, ErrOtherProcess, "asked to stop process "+strconv.Itoa(cmd.Process.Pid))
	early := s.find(t)
	early.StartTicks-- // an earlier process with the same pid
	wantError(t, v.Stop(t.Context(), early, Kill), ErrOtherProcess, "")
	if st := v.status(t); !st.Running || st.StartInhibited || st.PID != s.pid() || !isAlive(cmd.Process.Pid) {
		t.Fatalf("status %+v", st)
	}
}

// TestHeldServerIsNotRestarted also checks that a hold alone does not stop the server, and that an operator cannot
// release it.
func TestHeldServerIsNotRestarted(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	p := s.find(t)
	must(t, v.InhibitStart(t.Context()))
	if st := v.status(t); !st.Running || !st.StartInhibited {
		t.Fatalf("status %+v", st)
	}
	must(t, p.sendStopSignal(Kill)) // by another process
	waitFor(t, "its end to be seen", func() bool { return !v.status(t).Running })
	asked := v.guard.calls.Load()
	time.Sleep(200 * time.Millisecond) // ten times the longest pause before a start
	if st := v.status(t); st.Running || !st.StartInhibited || s.starts() != 1 || v.guard.calls.Load() != asked {
		t.Fatalf("status %+v after %d starts", st, s.starts())
	}
	_, err := v.StartByOperator(t.Context())
	wantError(t, err, ErrRefused, "the sidecar is keeping mysqld stopped")
	if st := v.status(t); st.Running || !st.StartInhibited {
		t.Fatalf("the operator lifted the hold: %+v", st)
	}
	must(t, v.Stop(t.Context(), p, Kill)) // it has already exited
	must(t, v.Start(t.Context()))
	if st := v.status(t); !st.Running || st.StartInhibited {
		t.Fatalf("status %+v", st)
	}
}

func TestOperatorStartsAServerThatWasShutDown(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	p := s.find(t)
	must(t, p.sendStopSignal(Shutdown)) // by the operator
	waitFor(t, "its end to be seen", func() bool { return !v.status(t).Running })
	v.guard.refuse.Store(true)
	_, err := v.StartByOperator(t.Context())
	wantError(t, err, ErrRefused, "a rebuild is under way")
	v.guard.refuse.Store(false)
	first, err := v.StartByOperator(t.Context())
	must(t, err)
	again, err := v.StartByOperator(t.Context())
	must(t, err)
	if !first.Running || first.PID == p.PID || again.PID != first.PID {
		t.Errorf("woken %+v, again %+v", first, again)
	}
}

// TestGuardIsAskedBeforeEveryStart covers the first start, a start after a crash, and a start on request.
func TestGuardIsAskedBeforeEveryStart(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, func(v *testSupervisor, _ *Supervisor) { v.guard.refuse.Store(true) })
	waitFor(t, "the guard to be asked again", func() bool { return v.guard.calls.Load() >= 3 })
	if st := v.status(t); st.Running || st.StartRefusal != "a rebuild is under way" || s.starts() != 0 {
		t.Fatalf("status %+v", st)
	}
	wantError(t, v.Start(t.Context()), ErrRefused, "a rebuild is under way")
	v.guard.refuse.Store(false)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	p := s.find(t)
	v.guard.refuse.Store(true)
	asked := v.guard.calls.Load()
	must(t, p.sendStopSignal(Kill))
	waitFor(t, "the guard to be asked again", func() bool { return v.guard.calls.Load() >= asked+3 })
	if st := v.status(t); st.Running || st.StartRefusal == "" || s.starts() != 1 {
		t.Fatalf("status %+v", st)
	}
	v.guard.refuse.Store(false)
	must(t, v.Start(t.Context()))
	if st := v.status(t); !st.Running || st.StartRefusal != "" {
		t.Fatalf("status %+v", st)
	}
}

func TestSupervisorRestartsAfterACrash(t *testing.T) {
	s := newServer(t)
	s.plan(t, "exit 1", "exit 2", "exit 3", "serve")
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	if st := v.status(t); st.Crashes != 3 || st.LastExit != "exit status 3" || s.starts() != 4 {
		t.Fatalf("status %+v after %d starts", st, s.starts())
	}
	p := s.find(t)
	must(t, p.sendStopSignal(Kill))
	waitFor(t, "a restart", func() bool { st := v.status(t); return st.Running && st.PID != p.PID })
	if st := v.status(t); st.Crashes != 4 || st.LastExit != "signal: killed" {
		t.Fatalf("status %+v", st)
	}
	must(t, v.Start(t.Context())) // resets the crash count
	if st := v.status(t); st.Crashes != 0 {
		t.Fatalf("status %+v", st)
	}
}

func TestRestartDelayDoublesUpToALimit(t *testing.T) {
	s := &Supervisor{stableUptime: time.Minute, backoffMin: time.Second, backoffMax: 30 * time.Second}
	for i, want := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
		if got := s.countCrash(time.Second); got != want*time.Second {
			t.Errorf("pause %d is %v", i, got)
		}
	}
	for range 100 {
		s.countCrash(0)
	}
	if got := s.countCrash(0); got != 30*time.Second {
		t.Errorf("pause is %v", got)
	}
	if got := s.countCrash(time.Hour); got != time.Second || s.crashes != 1 {
		t.Errorf("after a long life the pause is %v, deaths %d", got, s.crashes)
	}
}

// TestExitStatus16StartsAgain checks that the restart after a RESTART statement is immediate, and does not count as a
// crash.
func TestExitStatus16StartsAgain(t *testing.T) {
	s := newServer(t)
	s.plan(t, "exit 16", "serve")
	v := supervise(t, s.command, func(_ *testSupervisor, s *Supervisor) { s.backoffMin, s.backoffMax = time.Hour, time.Hour })
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	if st := v.status(t); st.Crashes != 0 || st.LastExit != "exit status 16" {
		t.Fatalf("status %+v", st)
	}
}

func TestCleanShutdownStaysDown(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	if at, why, err := v.OperatorActive(t.Context()); at || err != nil {
		t.Fatalf("while it runs: an operator is at work: %s, %v", why, err)
	}
	must(t, s.find(t).sendStopSignal(Shutdown))
	waitFor(t, "its end", func() bool { return !v.status(t).Running })
	time.Sleep(200 * time.Millisecond) // longer than any pause before a start
	if st := v.status(t); st.Running || st.StartInhibited || st.Crashes != 0 || s.starts() != 1 {
		t.Fatalf("status %+v", st)
	}
	if at, why, err := v.OperatorActive(t.Context()); !at || why == "" || err != nil {
		t.Fatalf("the shutdown by an operator is not seen: %s, %v", why, err)
	}
	must(t, v.Start(t.Context()))
	if !v.status(t).Running {
		t.Fatal("not started")
	}
}

func TestSupervisorThatCannotStartTriesAgain(t *testing.T) {
	v := supervise(t, []string{"/no/such/mysqld"}, nil)
	waitFor(t, "deaths to be counted", func() bool { return v.status(t).Crashes >= 3 })
	if st := v.status(t); st.Running || !strings.Contains(st.LastExit, "no such file") {
		t.Fatalf("status %+v", st)
	}
	wantError(t, v.Start(t.Context()), nil, "no such file")
}

func TestStoppingSupervisorShutsItsServerDown(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	pid := s.pid()
	must(t, v.stop())
	if isAlive(pid) || exists(s.locator.PIDFile) || exists(v.Socket) {
		t.Fatal("the server was not shut down cleanly, or the socket is left")
	}
	if _, err := v.Status(t.Context()); err == nil {
		t.Fatal("the supervisor still answers")
	}
}

func TestShutdownThatMakesProgressIsNotKilled(t *testing.T) {
	const flush = 2 * time.Second
	s := newServer(t, "--flush="+flush.String())
	v := supervise(t, s.command, func(_ *testSupervisor, s *Supervisor) { s.opts.StopTimeout = flush / 4 })
	waitFor(t, "the server", func() bool { return s.pid() != 0 })

	began := time.Now()
	must(t, v.stop())
	if took := time.Since(began); took < flush {
		t.Fatalf("the server was killed after %s", took)
	}
}

func TestServerThatIgnoresSIGTERMIsKilledAtTheDeadline(t *testing.T) {
	s := newServer(t, "--ignore-sigterm")
	v := supervise(t, s.command, func(_ *testSupervisor, s *Supervisor) { s.opts.StopTimeout = 100 * time.Millisecond })
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	p := s.find(t)
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantError(t, v.Stop(short, p, Shutdown), context.DeadlineExceeded, "stop mysqld")
	if st := v.status(t); !st.Running || !st.StartInhibited {
		t.Fatalf("status %+v", st)
	}
	wantError(t, v.Start(t.Context()), nil, "being stopped")
	must(t, v.stop())
	if isAlive(p.PID) {
		t.Fatal("still there")
	}
}

func TestKillWorksAfterAShutdownTimedOut(t *testing.T) {
	s := newServer(t, "--ignore-sigterm")
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	p := s.find(t)
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := v.Stop(short, p, Shutdown); err == nil {
		t.Fatal("a server that ignores SIGTERM shut down")
	}
	must(t, v.Stop(t.Context(), p, Kill))
	if isAlive(p.PID) || !v.status(t).StartInhibited {
		t.Fatal("still there, or not held")
	}
}

// TestStartAfterCancelledStop releases the hold on a server that was never stopped.
func TestStartAfterCancelledStop(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	pid := s.pid()
	must(t, v.InhibitStart(t.Context()))
	must(t, v.Start(t.Context()))
	if st := v.status(t); !st.Running || st.StartInhibited || st.PID != pid {
		t.Fatalf("status %+v", st)
	}
}

func TestSupervisorSocketIsPrivateAndExclusive(t *testing.T) {
	s := newServer(t)
	v := supervise(t, s.command, nil)
	var st unix.Stat_t
	must(t, unix.Lstat(v.Socket, &st))
	if st.Mode&0o777 != 0o600 || st.Mode&unix.S_IFMT != unix.S_IFSOCK {
		t.Fatalf("the socket has mode %o", st.Mode)
	}
	second, err := NewSupervisor(SupervisorOptions{
		Command: s.command, Socket: v.Socket, Guard: v.guard.check, StopTimeout: time.Second, Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	wantError(t, second.Run(t.Context()), nil, "another supervisor is running")
	_ = v.status(t) // the first still answers
	if os.Geteuid() != 0 {
		return // the rest needs a second user
	}
	must(t, os.Chmod(v.Socket, 0o666))
	for dir := filepath.Dir(v.Socket); dir != os.TempDir() && dir != "/"; dir = filepath.Dir(dir) {
		must(t, os.Chmod(dir, 0o755))
	}
	caller := exec.Command(filepath.Join(sharedDir, "mysqld"), "as-caller", v.Socket)
	caller.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: daemonUID, Gid: daemonUID}}
	if line := readLine(t, caller); !strings.Contains(line, "only root") {
		t.Fatalf("another user was answered: %s", line)
	}
}

// TestKilledSupervisorTakesItsServerAlong checks that no server is left without a manager, even if it runs as another
// user.
func TestKilledSupervisorTakesItsServerAlong(t *testing.T) {
	s := newServer(t)
	pid := killSupervisor(t, s)
	waitFor(t, "the server to die with its supervisor", func() bool { reapOrphans(); return !isAlive(pid) })
}

func TestSupervisorExitsOnSIGTERM(t *testing.T) {
	s := newServer(t)
	cmd := startSupervisor(t, s)
	pid := s.pid()
	must(t, cmd.Process.Signal(unix.SIGTERM))
	must(t, cmd.Wait())
	if isAlive(pid) || exists(s.locator.PIDFile) {
		t.Fatal("the server was not shut down")
	}
}

func TestSupervisorWithoutChildStopsNoOtherServer(t *testing.T) {
	s := newServer(t)
	cmd := s.run(t)
	v := supervise(t, s.command, func(v *testSupervisor, _ *Supervisor) { v.guard.refuse.Store(true) })
	wantError(t, v.Stop(t.Context(), s.find(t), Kill), ErrOtherProcess, "the supervisor is not running mysqld")
	if !isAlive(cmd.Process.Pid) || v.status(t).StartInhibited {
		t.Fatal("ended or held")
	}
}

// killSupervisor runs a supervisor process for s, kills it once the server is running, and returns the server's pid.
func killSupervisor(t *testing.T, s *server) int {
	t.Helper()
	cmd := startSupervisor(t, s)
	pid := s.pid()
	must(t, cmd.Process.Kill())
	_ = cmd.Wait()
	return pid
}

// startSupervisor runs a supervisor in a separate process, and waits until its server is running.
func startSupervisor(t *testing.T, s *server) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(filepath.Join(sharedDir, "mysqld"), append([]string{"as-supervisor", filepath.Join(t.TempDir(), "s.sock")}, s.command...)...)
	cmd.Stderr = os.Stderr
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	waitFor(t, "the server", func() bool { return s.pid() != 0 })
	return cmd
}

// reapOrphans reaps the orphans that the test process has adopted. The caller must have no other unreaped child.
func reapOrphans() {
	entries, _ := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if stat, err := proc.ReadStat(pid); err == nil && stat.Parent == os.Getpid() && stat.State == 'Z' {
			_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil)
		}
	}
}

func TestNewSupervisorChecksItsOptions(t *testing.T) {
	good := SupervisorOptions{Command: []string{"/x"}, Socket: "/s", Guard: (&fakeGuard{}).check, StopTimeout: 1, Logger: slog.New(slog.DiscardHandler)}
	for name, spoil := range map[string]func(*SupervisorOptions){
		"no command": func(o *SupervisorOptions) { o.Command = nil },
		"relative":   func(o *SupervisorOptions) { o.Command = []string{"mysqld"} },
		"no socket":  func(o *SupervisorOptions) { o.Socket = "" },
		"no guard":   func(o *SupervisorOptions) { o.Guard = nil },
		"no timeout": func(o *SupervisorOptions) { o.StopTimeout = 0 },
		"no logger":  func(o *SupervisorOptions) { o.Logger = nil },
	} {
		o := good
		spoil(&o)
		if _, err := NewSupervisor(o); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

func TestRunAsUsesTheLastUserOption(t *testing.T) {
	for want, words := range map[string][]string{
		"":       {"mysqld", "--port=1"},
		"daemon": {"mysqld", "--user=mysql", "--user", "daemon"},
		"1":      {"mysqld", "-u", "1"},
		"mysql":  {"mysqld", "-umysql"},
	} {
		if got := userOption(words); got != want {
			t.Errorf("%v: %q", words, got)
		}
	}
	cred, err := CredentialFromUserOption([]string{"mysqld", "--user=daemon"})
	must(t, err)
	if os.Geteuid() == 0 && (cred == nil || cred.Uid != daemonUID || cred.Gid != daemonUID) {
		t.Errorf("credential %+v", cred)
	}
	if os.Geteuid() != 0 {
		if cred != nil {
			t.Errorf("credential %+v although not root", cred)
		}
		return
	}
	if _, err := CredentialFromUserOption([]string{"mysqld", "--user=no-such-user"}); err == nil {
		t.Error("an unknown user gave no error")
	}
}
