package donor

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"resilver/healing/clone/tool"
	"resilver/healing/node/replication"
	"resilver/healing/node/replication/replicationtest"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/proc"
)

// scriptDonor is a donor whose backup tool is a shell script.
type scriptDonor struct {
	*Donor
	server *fakeServer
	result chan error // of each stream served
}

// replicaInfo describes a running replica that belongs to the test's user.
func replicaInfo(datadir string) ServerInfo {
	return ServerInfo{Flavor: "mariadb", VersionNumber: 101118, Datadir: datadir,
		UID: uint32(os.Geteuid()), GID: uint32(os.Getegid()), IsReplica: true, ApplierRunning: true}
}

// installToolScript installs script as mariadb-backup, and returns the search path for the tools.
func installToolScript(t *testing.T, script string) []string {
	t.Helper()
	dir := t.TempDir()
	writeScript(t, dir+"/mariadb-backup", "#!/bin/sh\nif [ \"$1\" = --version ]; then echo 'based on MariaDB server 10.11.18' >&2; exit 0; fi\n"+script+"\n")
	writeScript(t, dir+"/mbstream", "#!/bin/sh\n")
	return []string{dir, filepath.Dir(findBinary(t, "mariadb", "my_print_defaults"))}
}

func newScriptDonor(t *testing.T, script string, change func(*Options)) *scriptDonor {
	t.Helper()
	d := &scriptDonor{server: &fakeServer{info: replicaInfo(t.TempDir())}, result: make(chan error, 10)}
	d.Donor = newDonor(t, d.server, func(o *Options) {
		o.Tools.Dirs = installToolScript(t, script)
		o.Backups = map[tool.Name]Settings{tool.Mariabackup: {Args: []string{"--safe-slave-backup"}}}
		if change != nil {
			change(o)
		}
	})
	return d
}

// open starts a backup, and returns the recipient's end of its connection.
func (d *scriptDonor) open(ctx context.Context, t *testing.T) (net.Conn, error) {
	t.Helper()
	serve, err := d.Backup(ctx, Lease{}, Request{Tool: tool.Mariabackup})
	if err != nil {
		return nil, err
	}
	near, far := tcpPair(t)
	go func() { d.result <- serve(ctx, near) }()
	return far, nil
}

// endlessScript writes for ever, and ignores the signals that the real tool ignores.
const endlessScript = "trap '' TERM HUP QUIT\ncat /dev/zero"

func isAlive(pid int) bool {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err == nil && !strings.Contains(string(b), ") Z ")
}

// recordedPID returns the process id in the record of the running backup.
func recordedPID(state string) (int, error) {
	text, err := os.ReadFile(RecordPath(state))
	if err != nil {
		return 0, err
	}
	var r backupRecord
	if err := json.Unmarshal(text, &r); err != nil {
		return 0, err
	}
	if r.Process.PID == 0 {
		return 0, errors.New("no tool runs")
	}
	return r.Process.PID, nil
}

// eventually polls a condition until it holds, with a deadline.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	for deadline := time.Now().Add(20 * time.Second); ; time.Sleep(20 * time.Millisecond) {
		if err := check(); err == nil {
			return
		} else if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

func writeScript(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}

func TestAbortedBackupKillsToolAndRestartsApplier(t *testing.T) {
	var stale atomic.Bool
	for name, c := range map[string]struct {
		end  func(conn net.Conn, cancel func())
		says string
	}{
		"stale token":         {func(net.Conn, func()) { stale.Store(true) }, model.ErrTokenStale.Error()},
		"recipient gone":      {func(conn net.Conn, _ func()) { _ = conn.Close() }, "the recipient closed the stream"},
		"sidecar stops":       {func(_ net.Conn, cancel func()) { cancel() }, "canceled"},
		"recipient is frozen": {func(net.Conn, func()) {}, "timeout"},
	} {
		t.Run(name, func(t *testing.T) {
			stale.Store(false)
			d := newScriptDonor(t, endlessScript, func(o *Options) {
				o.Limit = rate.NewLimiter(1<<20, 64<<10)
				if name == "recipient is frozen" {
					o.MaxPause, o.Limit = 200*time.Millisecond, nil
				}
				o.CheckToken = func(string, uint64, string) error {
					if stale.Load() {
						return model.ErrTokenStale
					}
					return nil
				}
			})
			d.tokenCheckInterval = 100 * time.Millisecond
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			conn, err := d.open(ctx, t)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.CopyN(io.Discard, conn, 100<<10); err != nil {
				t.Fatal(err)
			}
			pid, err := recordedPID(d.opts.StateDir)
			if err != nil || !isAlive(pid) {
				t.Fatalf("the tool: %d, %v", pid, err)
			}
			c.end(conn, cancel)
			if name == "stale token" {
				go func() { _, _ = io.Copy(io.Discard, conn) }()
			}
			if err := <-d.result; err == nil || !strings.Contains(err.Error(), c.says) {
				t.Errorf("the donor: %v", err)
			}
			if isAlive(pid) {
				t.Error("the tool lives")
			}
			if entries, _ := os.ReadDir(d.opts.StateDir); len(entries) != 0 || d.server.restored != 1 {
				t.Errorf("left in the state directory: %v; restored %d times", entries, d.server.restored)
			}
		})
	}
}

// TestBackupIsRefusedBeforeToolRuns also checks that only one backup runs at a time.
func TestBackupIsRefusedBeforeToolRuns(t *testing.T) {
	d := newScriptDonor(t, endlessScript, nil)
	for _, name := range []tool.Name{"sh", "", tool.Xtrabackup} {
		if _, err := d.Backup(t.Context(), Lease{}, Request{Tool: name}); err == nil || !strings.Contains(err.Error(), "is not enabled on the donor") {
			t.Errorf("tool %q: %v", name, err)
		}
	}
	conn, err := d.open(t.Context(), t)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, errors.New("busy"))
	defer cancel()
	if _, err := d.open(ctx, t); err == nil || !strings.Contains(err.Error(), "busy") {
		t.Errorf("a second one: %v", err)
	}
	_ = conn.Close()
	t.Logf("it ended: %v", <-d.result)
	for says, change := range map[string]func(*Options, *fakeServer){
		"mariabackup requires MariaDB, but the server is mysql": func(_ *Options, s *fakeServer) { s.info.Flavor = "mysql" },
		"is version 10.11, but the server is version 11.4":      func(_ *Options, s *fakeServer) { s.info.VersionNumber = 110402 },
		"mariadb-backup not found in":                           func(o *Options, _ *fakeServer) { o.Tools.Dirs = []string{t.TempDir()} },
		"no grants":                                             func(_ *Options, s *fakeServer) { s.err = errors.New("no grants") },
		model.ErrTokenStale.Error(): func(o *Options, _ *fakeServer) {
			o.CheckToken = func(string, uint64, string) error { return model.ErrTokenStale }
		},
	} {
		d := newScriptDonor(t, endlessScript, nil)
		change(&d.opts, d.server)
		if _, err := d.open(t.Context(), t); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", says, err)
		}
	}
}

// donateCommand makes the test binary act as a donor's sidecar, which the test then kills.
const donateCommand = "donate-until-killed"

// donateUntilKilled serves one backup of the tool in dirs.
func donateUntilKilled(state string, dirs []string) int {
	d, err := New(Options{
		CheckToken: func(string, uint64, string) error { return nil }, Server: &fakeServer{info: replicaInfo(state)}, Tools: &tool.Finder{Dirs: dirs},
		Backups:     map[tool.Name]Settings{tool.Mariabackup: {Args: []string{"--safe-slave-backup"}}},
		Replication: replicationtest.Reconciler(&fakeServer{}, state),
		StateDir:    state, MaxPause: time.Hour, Logger: slog.New(slog.DiscardHandler),
	})
	if err == nil {
		var serve func(context.Context, net.Conn) error
		if serve, err = d.Backup(context.Background(), Lease{}, Request{Tool: tool.Mariabackup}); err == nil {
			near, far := net.Pipe()
			defer func() { _ = far.Close() }()
			fmt.Println("serving")
			err = serve(context.Background(), near)
		}
	}
	fmt.Println(err)
	return 1
}

// TestNextSidecarRestartsApplierAfterKill checks that the tool dies with its sidecar, and that the next sidecar
// restores the server from the records on disk.
func TestNextSidecarRestartsApplierAfterKill(t *testing.T) {
	state := t.TempDir()
	cmd := exec.Command(os.Args[0], donateCommand, state, strings.Join(installToolScript(t, endlessScript), ":"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "serving\n" {
		t.Fatalf("the donor says %q, %v", line, err)
	}
	var pid int
	eventually(t, func() (err error) { pid, err = recordedPID(state); return err })
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() error {
		if isAlive(pid) {
			return errors.New("the tool outlives its sidecar")
		}
		return nil
	})
	d := newScriptDonor(t, endlessScript, func(o *Options) { o.StateDir = state })
	for range 2 {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		err := errors.Join(d.CleanUp(ctx), d.opts.Replication.Run(ctx))
		cancel()
		if err != nil || d.server.restored != 1 {
			t.Errorf("restored %d times, %v", d.server.restored, err)
		}
	}
}

// TestCleanUpKillsOnlyTheRecordedTool checks that a process that has reused the pid survives. An earlier release's
// record also stands for a hold on the SQL thread.
func TestCleanUpKillsOnlyTheRecordedTool(t *testing.T) {
	sleeper := exec.Command("sleep", "1000")
	if err := sleeper.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sleeper.Process.Kill() }()
	born, err := proc.RecordOf(sleeper.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	d := newScriptDonor(t, endlessScript, nil)
	record := func(p proc.Record) {
		text, err := json.Marshal(map[string]any{"tool": "mariabackup", "process": p, "restore": true})
		if err != nil {
			t.Fatal(err)
		}
		writeScript(t, d.opts.StateDir+"/backup.json", string(text))
	}
	other := born
	other.Start += "0"
	record(other)
	cleanUp := func(what string) {
		if err := d.CleanUp(t.Context()); err != nil || !d.opts.Replication.Stopped().Applier {
			t.Errorf("%s: the SQL thread will not be started: %v", what, err)
		}
		d.opts.Replication.ForgetIntent()
	}
	if cleanUp("another process"); !isAlive(born.PID) {
		t.Error("another process was killed")
	}

	record(born)
	if cleanUp("the tool"); sleeper.Wait() == nil {
		t.Error("the tool was not killed")
	}

	writeScript(t, d.opts.StateDir+"/backup.json", "{half")
	cleanUp("a damaged record")
}

func TestFailoverEndsABackupThatStopsTheSQLThread(t *testing.T) {
	d := newScriptDonor(t, endlessScript, func(o *Options) {
		o.Backups[tool.Mariabackup] = Settings{Args: []string{"--safe-slave-backup"}}
	})
	conn, err := d.open(t.Context(), t)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	go func() { _, _ = io.Copy(io.Discard, conn) }()
	var pid int
	eventually(t, func() (err error) { pid, err = recordedPID(d.opts.StateDir); return err })

	d.opts.Replication.PrepareFailover(t.Context())

	if err := <-d.result; !errors.Is(err, replication.ErrHeld) || isAlive(pid) || d.server.restored != 1 {
		t.Errorf("the backup ended with %v; its tool runs: %t; %d starts of the SQL thread", err, isAlive(pid), d.server.restored)
	}
}

// TestFailoverEndsAnXtrabackup covers a tool that stops no thread, but makes the SQL thread wait at any DDL.
func TestFailoverEndsAnXtrabackup(t *testing.T) {
	d := newScriptDonor(t, endlessScript, func(o *Options) {
		version := "echo 'xtrabackup version 8.4.0-1 based on MySQL server 8.4.0 Linux (x86_64)' >&2"
		writeScript(t, o.Tools.Dirs[0]+"/xtrabackup", "#!/bin/sh\nif [ \"$1\" = --version ]; then "+version+"; exit 0; fi\n"+endlessScript+"\n")
		writeScript(t, o.Tools.Dirs[0]+"/xbstream", "#!/bin/sh\n")
		o.Backups = map[tool.Name]Settings{tool.Xtrabackup: {}}
	})
	d.server.info.Flavor, d.server.info.VersionNumber = "mysql", 80400
	serve, err := d.Backup(t.Context(), Lease{}, Request{Tool: tool.Xtrabackup})
	if err != nil {
		t.Fatal(err)
	}
	near, far := tcpPair(t)
	go func() { d.result <- serve(t.Context(), near) }()
	go func() { _, _ = io.Copy(io.Discard, far) }()
	eventually(t, func() error { _, err := recordedPID(d.opts.StateDir); return err })

	d.opts.Replication.PrepareFailover(t.Context())

	if err := awaitResult(t, d.result); !errors.Is(err, replication.ErrHeld) || d.server.restored != 0 {
		t.Errorf("the backup ended with %v, and %d starts of the SQL thread", err, d.server.restored)
	}
}
