package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/watchdog/sys/proc"
)

func background() context.Context { return context.Background() }

func TestScratchStartsAfterACrashAndCleansUp(t *testing.T) {
	o := newArea(t, "")
	// A crash has left an incomplete template, a scratch datadir, and a socket lock file with the pid of a running
	// process.
	withTemplate(t, o)
	work := filepath.Join(o.StagingArea, "rehearse", "scratch")
	for _, dir := range []string{filepath.Join(o.StagingArea, "template-1.half"), filepath.Join(o.StagingArea, "scratch"), work} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, dir := range []string{filepath.Dir(work), work} {
		if err := os.Chown(dir, int(o.CommandLine.UID), int(o.CommandLine.GID)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(work+"/mysqld.sock.lock", []byte(strconv.Itoa(os.Getpid())), 0o644); err != nil {
		t.Fatal(err)
	}
	s := mustStartScratch(t, o)
	db, err := connectAsRoot(t)(s.Socket())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Disconnect() }()
	obs := db.Observe(t.Context())
	t.Logf("server: mysql %s", obs.Version)
	if _, _, err := db.CloneProgress(t.Context()); err != nil {
		t.Errorf("clone progress cannot be read: %v", err)
	}
	if info, err := os.Stat("/proc/" + strconv.Itoa(s.child.PID)); err != nil || info.Sys().(*syscall.Stat_t).Uid != o.CommandLine.UID {
		t.Errorf("process %d: %v, %v", s.child.PID, info, err)
	}
	if group, err := syscall.Getpgid(s.child.PID); err != nil || group != s.child.PID {
		t.Errorf("process group %d of %d, %v", group, s.child.PID, err)
	}
	if err := db.Disconnect(); err != nil {
		t.Error(err)
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if err := s.Kill(); err != nil {
		t.Error(err)
	}
	for _, name := range []string{"scratch", "rehearse/scratch/" + processRecordName} {
		if _, err := os.Lstat(filepath.Join(o.StagingArea, name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s is left: %v", name, err)
		}
	}
}

func TestLongPathGetsAShortSocket(t *testing.T) {
	o := withTemplate(t, newArea(t, strings.Repeat("long-directory-name/", 6)+"data.resilver"))
	s := mustStartScratch(t, o)
	if len(s.Socket()) > maxSocketPath {
		t.Fatalf("socket path %s", s.Socket())
	}
	info, err := os.Stat(filepath.Dir(s.Socket()))
	if err != nil || info.Mode().Perm() != 0o700 || info.Sys().(*syscall.Stat_t).Uid != o.CommandLine.UID {
		t.Errorf("the socket's directory: %v, %v", info, err)
	}
	if err := s.Kill(); err != nil {
		t.Error(err)
	}
	if _, err := os.Lstat(filepath.Dir(s.Socket())); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket's directory is left: %v", err)
	}
}

func TestServerDiesWithItsSidecar(t *testing.T) {
	o := withTemplate(t, newArea(t, ""))
	sidecar, pid := startScratchHolder(t, o)
	if !isAlive(pid) {
		t.Fatal("no server")
	}
	if err := sidecar.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := sidecar.Wait(); err == nil {
		t.Error("the sidecar ended well")
	}
	// The process record is left behind, and the server may still be exiting.
	eventually(t, 10*time.Second, "server dying", func() bool { return !isAlive(pid) })
	if n, err := KillOrphans(o.StagingArea); n != 0 || err != nil {
		t.Errorf("orphans: %d, %v", n, err)
	}
	mustStartScratch(t, o)
}

// TestKillOrphansKillsOnlyTheRecordedServer imitates a mysqld that has outlived its sidecar, as one with file
// capabilities does, with a server that another process has started.
func TestKillOrphansKillsOnlyTheRecordedServer(t *testing.T) {
	o := withTemplate(t, newArea(t, ""))
	if n, err := KillOrphans(filepath.Join(o.StagingArea, "none")); n != 0 || err != nil {
		t.Errorf("no area: %d, %v", n, err)
	}
	_, pid := startScratchHolder(t, o)
	record := filepath.Join(o.StagingArea, "rehearse", "scratch", processRecordName)
	genuine, err := os.ReadFile(record)
	if err != nil {
		t.Fatal(err)
	}
	var b processRecord
	if err := json.Unmarshal(genuine, &b); err != nil || b.PID != pid {
		t.Fatalf("record %s, %v", genuine, err)
	}
	forge := func(change func(*processRecord)) {
		f := b
		change(&f)
		text, _ := json.Marshal(f)
		if err := os.WriteFile(record, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// A forged record must not get another process killed.
	victim := exec.Command("sleep", "60")
	if err := victim.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = victim.Process.Kill(); _ = victim.Wait() }()
	recorded, err := proc.RecordOf(victim.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	forge(func(f *processRecord) { f.PID, f.Start = victim.Process.Pid, recorded.Start })
	if n, err := KillOrphans(o.StagingArea); n != 0 || err == nil {
		t.Errorf("a process elsewhere: %d, %v", n, err)
	}
	forge(func(f *processRecord) { f.PID, f.Start, f.Datadir = victim.Process.Pid, recorded.Start, "/tmp" })
	if n, err := KillOrphans(o.StagingArea); n != 0 || err == nil {
		t.Errorf("a datadir elsewhere: %d, %v", n, err)
	}
	for name, change := range map[string]func(*processRecord){
		"another start time": func(f *processRecord) { f.Start = "1" }, "another boot": func(f *processRecord) { f.Boot = "x" }, "init": func(f *processRecord) { f.PID = 1 },
	} {
		forge(change)
		if n, err := KillOrphans(o.StagingArea); n != 0 || err != nil {
			t.Errorf("%s: %d, %v", name, n, err)
		}
	}
	if !isAlive(pid) || !isAlive(victim.Process.Pid) {
		t.Fatal("the wrong process was killed")
	}
	forge(func(*processRecord) {})
	if n, err := KillOrphans(o.StagingArea); n != 1 || err != nil {
		t.Errorf("the orphan: %d, %v", n, err)
	}
	eventually(t, 10*time.Second, "orphan gone", func() bool { return !isAlive(pid) })
	if _, err := os.Lstat(record); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the record is left: %v", err)
	}
}

// stubServer returns a launchSpec that runs a shell script instead of mysqld.
func stubServer(t *testing.T, o Options, script string) launchSpec {
	t.Helper()
	path := filepath.Join(o.StagingArea, "stub")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o755); err != nil {
		t.Fatal(err)
	}
	w, err := openWorkDir(o.StagingArea, roleScratch, filepath.Join(o.StagingArea, "scratch"), o.CommandLine)
	if err != nil {
		t.Fatal(err)
	}
	return launchSpec{role: roleScratch, work: w, argv: []string{path}, stallTimeout: 500 * time.Millisecond, logger: o.Logger}
}

// TestGrandchildrenDieWithTheServer leaves a background process that keeps the server's output open. It must be killed,
// and must not be waited for.
func TestGrandchildrenDieWithTheServer(t *testing.T) {
	o := newArea(t, "")
	pidFile := filepath.Join(o.StagingArea, "grandchild")
	began := time.Now()
	_, err := startAndWait(t.Context(), stubServer(t, o, "sleep 300 & echo $! > "+pidFile+"; echo '[ERROR] [MY-000001] [Server] no such thing'; exit 3\n"))
	var fault *ServerError
	if !errors.As(err, &fault) || fault.Reason != "MY-000001 no such thing" || !strings.Contains(err.Error(), "exit status 3") {
		t.Errorf("got %v", err)
	}
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("it took %s", took)
	}
	text, err := os.ReadFile(pidFile)
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, 5*time.Second, "grandchild gone", func() bool { return !isAlive(pid) })
}

func TestInvariant14BootHasADeadline(t *testing.T) {
	o := newArea(t, "")
	_, err := startAndWait(t.Context(), stubServer(t, o, "exec sleep 300\n"))
	if err == nil || !strings.Contains(err.Error(), "made no progress for 500ms") {
		t.Errorf("got %v", err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	lost := errors.New("lease lost")
	cancel(lost)
	if _, err = startAndWait(ctx, stubServer(t, o, "exec sleep 300\n")); !errors.Is(err, lost) {
		t.Errorf("got %v", err)
	}
}

func TestShutdownThatHangsEndsInAKill(t *testing.T) {
	o := newArea(t, "")
	deaf := filepath.Join(o.StagingArea, "deaf")
	s, err := startProcess(stubServer(t, o, "trap '' TERM; echo > "+deaf+"; while :; do sleep 1; done\n"))
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, 10*time.Second, "SIGTERM is ignored", func() bool { _, err := os.Stat(deaf); return err == nil })
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := s.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v", err)
	}
	if isAlive(s.child.PID) {
		t.Error("it lives")
	}
	if err := s.Wait(); err == nil {
		t.Error("a killed server ended well")
	}
}

func TestMissingBinaryAndInvalidOptionsAreRejected(t *testing.T) {
	o := newArea(t, "")
	l := stubServer(t, o, "")
	l.argv = []string{filepath.Join(o.StagingArea, "missing")}
	if _, err := startAndWait(t.Context(), l); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v", err)
	}
	for _, bad := range []Options{{}, {StagingArea: "relative"}, {StagingArea: o.StagingArea, BootTimeout: 1}, {StagingArea: o.StagingArea, BootTimeout: 1, Logger: o.Logger},
		{StagingArea: o.StagingArea, BootTimeout: 1, Logger: o.Logger, CommandLine: CommandLine{Prefix: []string{"mysqld"}}}} {
		if _, err := StartScratch(t.Context(), bad, nil); err == nil {
			t.Errorf("%+v is taken", bad)
		}
	}
}

// TestSymlinkedWorkDirIsRefused matters because root works in the staging area, which mysqld's user owns.
func TestSymlinkedWorkDirIsRefused(t *testing.T) {
	o := newArea(t, "")
	out := t.TempDir()
	if err := os.Symlink(out, filepath.Join(o.StagingArea, "rehearse")); err != nil {
		t.Fatal(err)
	}
	if _, err := openWorkDir(o.StagingArea, roleScratch, o.StagingArea, o.CommandLine); err == nil {
		t.Error("a link in place of the work directory is followed")
	}
	if entries, err := os.ReadDir(out); err != nil || len(entries) != 0 {
		t.Errorf("something was made through the link: %v, %v", entries, err)
	}
}

func TestProbeSocketNeedsAGreeting(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	answers := make(chan string, 1)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(conn, <-answers)
			_ = conn.Close()
		}
	}()
	for answer, want := range map[string]bool{"\x4a\x00\x00\x00\x0a9.7.4": true, "\x17\x00\x00\x00\xff\x10\x04Too many": false, "": false} {
		answers <- answer
		if got := ProbeSocket(t.Context(), path); got != want {
			t.Errorf("%q: got %v", answer, got)
		}
	}
}
