package service

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"resilver/watchdog/sys/proc"

	"golang.org/x/sys/unix"
)

func isError(err, kind error) bool { return errors.Is(err, kind) }

// TestPIDSourcesMustAgree checks that at least two sources must name the process, and none may name another.
func TestPIDSourcesMustAgree(t *testing.T) {
	unreadable := errors.New("permission denied")
	lock := func(pid int) pidEvidence { return pidEvidence{source: "lock on the datadir", pid: pid} }
	socket := func(pid int) pidEvidence { return pidEvidence{source: "socket", pid: pid} }
	file := func(pid int) pidEvidence { return pidEvidence{source: sourcePIDFile, pid: pid} }
	for name, c := range map[string]struct {
		all     []pidEvidence
		foreign bool // the process of the pid file works elsewhere
		pid     int
		kind    error
	}{
		"all three":                    {all: []pidEvidence{lock(7), socket(7), file(7)}, pid: 7},
		"socket and lock":              {all: []pidEvidence{lock(7), socket(7), file(0)}, pid: 7},
		"socket and pid file":          {all: []pidEvidence{lock(0), socket(7), file(7)}, pid: 7},
		"shutting down":                {all: []pidEvidence{lock(7), socket(0), file(7)}, pid: 7},
		"third is unreadable":          {all: []pidEvidence{lock(7), {source: "socket", err: unreadable}, file(7)}, pid: 7},
		"pid file of another":          {all: []pidEvidence{lock(7), socket(7), file(8)}, kind: ErrAmbiguousProcess},
		"socket of another":            {all: []pidEvidence{lock(7), socket(8)}, kind: ErrAmbiguousProcess},
		"all differ":                   {all: []pidEvidence{lock(7), socket(8), file(9)}, kind: ErrAmbiguousProcess},
		"only the lock":                {all: []pidEvidence{lock(7), socket(0), file(0)}, kind: ErrAmbiguousProcess},
		"only the socket":              {all: []pidEvidence{lock(0), socket(7)}, kind: ErrAmbiguousProcess},
		"only the pid file":            {all: []pidEvidence{lock(0), socket(0), file(7)}, kind: ErrAmbiguousProcess},
		"pid file outlived its server": {all: []pidEvidence{lock(0), socket(0), file(7)}, foreign: true, kind: ErrNotRunning},
		"no server":                    {all: []pidEvidence{lock(0), socket(0), file(0)}, kind: ErrNotRunning},
		"no server, one is unreadable": {all: []pidEvidence{{source: "lock on the datadir", err: unreadable}, socket(0)}, kind: ErrAmbiguousProcess},
		"one, one is unreadable":       {all: []pidEvidence{{source: "lock on the datadir", err: unreadable}, socket(7)}, kind: ErrAmbiguousProcess},
	} {
		t.Run(name, func(t *testing.T) {
			for range 2 { // in either order
				pid, err := agreedPID(c.all, func(int) bool { return !c.foreign })
				if pid != c.pid || !errors.Is(err, c.kind) || (c.kind == nil) != (err == nil) {
					t.Fatalf("verdict %d, %v", pid, err)
				}
				slices.Reverse(c.all)
			}
		})
	}
}

func TestFindProcessIdentifiesOnlyTheRightServer(t *testing.T) {
	s := newServer(t)
	if _, err := FindProcess(t.Context(), s.locator); !errors.Is(err, ErrNotRunning) {
		t.Fatalf("before the start: %v", err)
	}
	cmd := s.run(t)
	p := s.find(t)
	if p.PID != cmd.Process.Pid || !slices.Equal(p.Args, s.command) || !slices.Equal(p.Sockets, []string{s.locator.Socket}) {
		t.Fatalf("found %+v", p)
	}
	if os.Geteuid() == 0 && (p.UID != daemonUID || p.GID != daemonUID) {
		t.Errorf("it runs as %d:%d", p.UID, p.GID)
	}
	program, err := p.CommandLine()
	must(t, err)
	if !slices.Equal(program.Prefix, s.command[:1]) || !slices.Equal(program.Args, s.command[1:]) {
		t.Errorf("program %+v", program)
	}
	// Each locator mixes in one path of a similar server.
	other := newServer(t)
	other.run(t)
	for name, id := range map[string]ProcessLocator{
		"socket":   {Datadir: s.datadir, Socket: other.locator.Socket, PIDFile: s.locator.PIDFile},
		"pid file": {Datadir: s.datadir, Socket: s.locator.Socket, PIDFile: other.locator.PIDFile},
		"datadir":  {Datadir: other.datadir, Socket: s.locator.Socket, PIDFile: s.locator.PIDFile},
	} {
		if p, err := FindProcess(t.Context(), id); !errors.Is(err, ErrAmbiguousProcess) {
			t.Errorf("wrong %s: %v, %v", name, p, err)
		}
	}
	must(t, os.WriteFile(s.locator.PIDFile, []byte("soon\n"), 0o644))
	two := s.find(t) // the other two are enough
	if two.PID != p.PID {
		t.Errorf("found %d", two.PID)
	}
	for name, id := range map[string]ProcessLocator{
		"empty":        {},
		"no datadir":   {Socket: s.locator.Socket, PIDFile: s.locator.PIDFile},
		"only datadir": {Datadir: s.datadir},
	} {
		if _, err := FindProcess(t.Context(), id); err == nil {
			t.Errorf("%s: found", name)
		}
	}
}

// TestFindProcessChecksTheLockInDataHomeDir matters because the socket or the pid file alone does not identify a
// server.
func TestFindProcessChecksTheLockInDataHomeDir(t *testing.T) {
	s := newServer(t)
	home := filepath.Join(filepath.Dir(s.datadir), "home")
	space := filepath.Join(s.datadir, "ibdata1")
	must(t, os.Mkdir(home, 0o755))
	must(t, os.Rename(space, filepath.Join(home, "ibdata1")))
	must(t, os.Symlink(filepath.Join(home, "ibdata1"), space)) // the fake server opens it in the datadir
	cmd := s.run(t)
	must(t, os.Remove(space))
	for _, id := range []ProcessLocator{
		{Datadir: s.datadir, DataHomeDir: home, Socket: s.locator.Socket},
		{Datadir: s.datadir, DataHomeDir: home, PIDFile: s.locator.PIDFile},
	} {
		p, err := FindProcess(t.Context(), id)
		must(t, err)
		if p.PID != cmd.Process.Pid {
			t.Errorf("found %d, want %d", p.PID, cmd.Process.Pid)
		}
		must(t, p.Close())
		id.DataHomeDir = ""
		if _, err := FindProcess(t.Context(), id); !errors.Is(err, ErrAmbiguousProcess) {
			t.Errorf("without its home: %v", err)
		}
	}
	if _, err := FindBooting(cmd.Process.Pid+1, s.datadir, home); !errors.Is(err, ErrAmbiguousProcess) {
		t.Errorf("another process holds the lock: %v", err)
	}
	for value, want := range map[string]string{"": "/d", "./": "/d", "/h/": "/h", "../h": "/h"} {
		if got := DataHomeDir("/d/", map[string]string{"innodb_data_home_dir": value}); got != want {
			t.Errorf("innodb_data_home_dir=%s: %s, want %s", value, got, want)
		}
	}
}

// TestFindProcessIgnoresStaleFilesAfterAReboot uses a stale pid file that names an unrelated process, and a socket
// without a listener.
func TestFindProcessIgnoresStaleFilesAfterAReboot(t *testing.T) {
	s := newServer(t)
	must(t, os.WriteFile(s.locator.PIDFile, []byte(strconv.Itoa(os.Getpid())), 0o644))
	lis, err := net.ListenUnix("unix", &net.UnixAddr{Name: s.locator.Socket, Net: "unix"})
	must(t, err)
	lis.SetUnlinkOnClose(false)
	must(t, lis.Close())
	if _, err := FindProcess(t.Context(), s.locator); !errors.Is(err, ErrNotRunning) {
		t.Fatalf("left-over traces: %v", err)
	}
	must(t, os.WriteFile(s.locator.PIDFile, []byte("1\n"), 0o644))
	if _, err := FindProcess(t.Context(), s.locator); !errors.Is(err, ErrAmbiguousProcess) {
		t.Fatalf("a pid file that holds 1: %v", err)
	}
}

func TestWaitForExitWaitsUntilReaped(t *testing.T) {
	s := newServer(t)
	cmd := s.run(t)
	p := s.find(t)
	must(t, p.sendStopSignal(Kill))
	waitFor(t, "the process to end", func() bool {
		stat, err := proc.ReadStat(p.PID)
		return err == nil && stat.State == 'Z'
	})
	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	wantError(t, p.WaitForExit(short), context.DeadlineExceeded, "its parent "+strconv.Itoa(os.Getpid())+" has not reaped it")
	_ = cmd.Wait()
	must(t, p.WaitForExit(t.Context()))
	must(t, p.sendStopSignal(Kill)) // signalling an exited process is no error, and reaches no other process
}

func TestWaitForExitHonoursItsDeadline(t *testing.T) {
	s := newServer(t)
	s.run(t)
	p := s.find(t)
	short, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	wantError(t, p.WaitForExit(short), context.DeadlineExceeded, "to exit")
}

func TestCommandLineIsSplitAfterTheServerBinary(t *testing.T) {
	for name, c := range map[string]struct {
		args   []string
		prefix int
	}{
		"plain":   {[]string{"/usr/sbin/mysqld", "--user=mysql"}, 1},
		"loader":  {[]string{"/r/ld-linux-x86-64.so.2", "--library-path", "/r/lib/mysql", "/r/usr/sbin/mysqld", "--port=1"}, 4},
		"mariadb": {[]string{"/usr/sbin/mariadbd"}, 1},
		"none":    {[]string{"/usr/bin/mysqld_safe", "--mysqld=x"}, 0},
		"empty":   {nil, 0},
	} {
		t.Run(name, func(t *testing.T) {
			p, err := SplitCommandLine(c.args)
			if c.prefix == 0 {
				if err == nil {
					t.Fatalf("split into %+v", p)
				}
				return
			}
			must(t, err)
			if !slices.Equal(p.Prefix, c.args[:c.prefix]) || !slices.Equal(p.Args, c.args[c.prefix:]) {
				t.Fatalf("split into %+v", p)
			}
		})
	}
}

// TestOnlyStaleSocketsAreRemoved checks that a socket in use, and another server's lock file, are kept.
func TestOnlyStaleSocketsAreRemoved(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "m.sock")
	lis, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	must(t, err)
	lis.SetUnlinkOnClose(false)
	must(t, os.WriteFile(path+".lock", []byte("4711\n"), 0o600))
	p := &Process{PID: 4711, Sockets: []string{path}}
	wantError(t, p.removeSockets(t.Context()), nil, "a process is listening")
	if !exists(path) || !exists(path+".lock") {
		t.Fatal("removed a socket in use")
	}
	must(t, lis.Close())
	must(t, os.WriteFile(path+".lock", []byte("4712\n"), 0o600))
	must(t, p.removeSockets(t.Context()))
	if exists(path) || !exists(path+".lock") {
		t.Fatal("the socket is still there, or another server's lock file is gone")
	}
	must(t, os.WriteFile(path+".lock", []byte("4711\n"), 0o600))
	must(t, p.removeSockets(t.Context()))
	must(t, p.removeSockets(t.Context()))
	if exists(path + ".lock") {
		t.Fatal("the lock file is still there")
	}
	must(t, os.WriteFile(path, []byte("data"), 0o600))
	wantError(t, p.removeSockets(t.Context()), nil, "not a socket")
	must(t, os.Remove(path))
	must(t, unix.Mkfifo(path+".lock", 0o600)) // reading it does not hang
	must(t, p.removeSockets(t.Context()))
}

// TestFindProcessWithoutConnecting checks that ProcessLocator.Listener replaces the connection, which could start a
// socket-activated server.
func TestFindProcessWithoutConnecting(t *testing.T) {
	s := newServer(t)
	must(t, os.WriteFile(s.locator.PIDFile, []byte(strconv.Itoa(os.Getpid())), 0o644))
	lis, err := net.ListenUnix("unix", &net.UnixAddr{Name: s.locator.Socket, Net: "unix"})
	must(t, err)
	defer lis.Close()
	s.locator.Listener = func(context.Context) (int, error) { return os.Getpid(), nil }
	p, err := FindProcess(t.Context(), s.locator)
	must(t, err)
	must(t, p.Close())
	s.locator.Listener = func(context.Context) (int, error) { return 0, fmt.Errorf("connect: %w", ErrWouldSocketActivate) }
	if _, err := FindProcess(t.Context(), s.locator); !errors.Is(err, ErrNotRunning) {
		t.Errorf("a server that sleeps: %v", err)
	}
	must(t, lis.SetDeadline(time.Now()))
	if conn, err := lis.Accept(); err == nil {
		t.Error("it was connected to")
		must(t, conn.Close())
	}
}
