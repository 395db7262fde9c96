package service

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestUnitPropertiesMapToStatus uses the properties that systemd 252 reports for mariadb.service. The tests in
// cmd/resilver-lab/e2e/systemd use a real systemd.
func TestUnitPropertiesMapToStatus(t *testing.T) {
	const now = time.Hour
	second := uint64(time.Second / time.Microsecond)
	for name, c := range map[string]struct {
		p    map[string]any
		want Status
	}{
		"running": {map[string]any{"ActiveState": "active", "SubState": "running", "Result": "success", "MainPID": uint32(7),
			"ExecMainStartTimestampMonotonic": 3000 * second}, Status{Running: true, PID: 7}},
		"booting": {map[string]any{"ActiveState": "activating", "SubState": "start", "Result": "success", "MainPID": uint32(7),
			"ExecMainStartTimestampMonotonic": 3599 * second}, Status{Running: true, PID: 7}},
		"before the process": {map[string]any{"ActiveState": "activating", "SubState": "start-pre", "Result": "success"}, Status{}},
		"between two starts": {map[string]any{"ActiveState": "activating", "SubState": "auto-restart", "Result": "signal", "NRestarts": uint32(2),
			"ExecMainCode": int32(2), "ExecMainStatus": int32(9)}, Status{Crashes: 3, LastExit: "signal: killed"}},
		"restarted just now": {map[string]any{"ActiveState": "active", "SubState": "running", "Result": "success", "MainPID": uint32(7),
			"NRestarts": uint32(2), "ExecMainStartTimestampMonotonic": 3590 * second}, Status{Running: true, PID: 7, Crashes: 2}},
		"restarted long ago": {map[string]any{"ActiveState": "active", "SubState": "running", "Result": "success", "MainPID": uint32(7),
			"NRestarts": uint32(2), "ExecMainStartTimestampMonotonic": 3500 * second}, Status{Running: true, PID: 7}},
		"gave up": {map[string]any{"ActiveState": "failed", "SubState": "failed", "Result": "exit-code", "ExecMainCode": int32(1), "ExecMainStatus": int32(7)},
			Status{Crashes: 1, LastExit: "exit status 7, exit-code", GaveUp: true}},
		"start limit reached": {map[string]any{"ActiveState": "failed", "SubState": "failed", "Result": "start-limit-hit", "NRestarts": uint32(5)},
			Status{Crashes: 6, LastExit: "start-limit-hit", GaveUp: true}},
		"killed by the kernel": {map[string]any{"ActiveState": "activating", "SubState": "auto-restart", "Result": "oom-kill", "ExecMainCode": int32(2), "ExecMainStatus": int32(9)},
			Status{Crashes: 1, LastExit: "signal: killed", OutOfMemory: true}},
		"failed, and being started": {map[string]any{"ActiveState": "failed", "SubState": "failed", "Result": "signal", "ExecMainCode": int32(3),
			"ExecMainStatus": int32(6), "Job": []any{uint32(12), "/job/12"}}, Status{Crashes: 1, LastExit: "signal: aborted (core dumped), signal"}},
		"refused": {map[string]any{"Id": "mariadb.service", "ActiveState": "inactive", "SubState": "dead", "Result": "exec-condition"},
			Status{StartRefusal: "an ExecCondition of mariadb.service prevents it from starting: see `resilver start-guard`"}},
		"stopped": {map[string]any{"ActiveState": "inactive", "SubState": "dead", "Result": "success", "ExecMainCode": int32(1)},
			Status{LastExit: "exit status 0"}},
	} {
		c.want.Managed = "systemd"
		if got := parseUnit(c.p).status(now); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// TestSocketActivationIsInferredFromLastUnitState covers a systemd that does not answer. Connecting must be refused if
// the server has exited since, and allowed if it is running.
func TestSocketActivationIsInferredFromLastUnitState(t *testing.T) {
	gone := exec.Command("true")
	if err := gone.Run(); err != nil {
		t.Fatal(err)
	}
	sockets := []string{"mariadb.socket"}
	for name, c := range map[string]struct {
		last *unit
		want bool
	}{
		"not checked":        {nil, false},
		"runs":               {&unit{activeState: stateActive, pid: os.Getpid(), triggers: sockets}, false},
		"exited since":       {&unit{activeState: stateActive, pid: gone.Process.Pid, triggers: sockets}, true},
		"was stopping":       {&unit{activeState: stateDeactivating, pid: os.Getpid(), triggers: sockets}, true},
		"was down":           {&unit{activeState: stateInactive, triggers: sockets}, true},
		"nothing starts it":  {&unit{activeState: stateActive, pid: gone.Process.Pid}, false},
		"was masked":         {&unit{activeState: stateInactive, loadState: loadMasked}, true},
		"is being unmasked":  {&unit{activeState: stateInactive, loadState: loadError}, true},
		"has no process yet": {&unit{activeState: stateActivating, triggers: sockets}, false},
	} {
		if got := c.last.mayBeSocketActivated(); got != c.want {
			t.Errorf("%s: asleep %t", name, got)
		}
	}
}

func TestUnitStateShowsOperatorActivity(t *testing.T) {
	stopped := map[string]any{"Id": "x.service", "LoadState": "loaded", "ActiveState": "inactive", "Result": "success", "ActiveEnterTimestampMonotonic": uint64(5)}
	with := func(more map[string]any) map[string]any {
		out := map[string]any{}
		for _, m := range []map[string]any{stopped, more} {
			for k, v := range m {
				out[k] = v
			}
		}
		return out
	}
	for name, c := range map[string]struct {
		p    map[string]any
		held bool
		want string
	}{
		"stopped":              {stopped, false, "was stopped"},
		"stopped by resilver":  {stopped, true, ""},
		"never started":        {with(map[string]any{"ActiveEnterTimestampMonotonic": uint64(0)}), false, "has not been started"},
		"about to be started":  {with(map[string]any{"Job": []any{uint32(1), "/job/1"}}), false, ""},
		"being stopped":        {with(map[string]any{"ActiveState": "deactivating", "MainPID": uint32(7)}), false, "is being stopped"},
		"masked":               {with(map[string]any{"LoadState": "masked"}), false, "is masked"},
		"masked, by its alias": {with(map[string]any{"LoadState": "error", "UnitFileState": "masked-runtime"}), true, "is masked"},
		"upgraded, down":       {with(map[string]any{"NeedDaemonReload": true}), false, "changed on disk"},
		"upgraded, running":    {with(map[string]any{"NeedDaemonReload": true, "ActiveState": "active", "MainPID": uint32(7)}), false, ""},
		"refused":              {with(map[string]any{"Result": "exec-condition"}), false, ""},
		"died":                 {with(map[string]any{"ActiveState": "failed", "Result": "signal"}), false, ""},
	} {
		if got := parseUnit(c.p).operatorActivity(c.held); c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: it says %q, want %q", name, got, c.want)
		}
	}
}

func TestUnitNeedsStartGuardAndFinishUnit(t *testing.T) {
	p := map[string]any{"LoadState": "loaded", "Requires": []string{"sysinit.target", FinishUnit},
		"ExecCondition": [][]any{{"/usr/bin/resilver", []string{"/usr/bin/resilver", "start-guard"}, false}}}
	if err := parseUnit(p).checkSetup(); err != nil {
		t.Error(err)
	}
	for datadir, want := range map[string]string{"--datadir=/srv/my data": "", "--datadir /srv/my\\data": "", "--datadir /srv/my data": "\"data\" is parsed as a separate argument"} {
		argv := append([]string{"/usr/bin/resilver", "start-guard"}, strings.Fields(datadir)...)
		if strings.Contains(datadir, "=") {
			argv = []string{"/usr/bin/resilver", "start-guard", datadir}
		}
		p["ExecCondition"] = [][]any{{"/usr/bin/resilver", argv, false}}
		if err := parseUnit(p).checkSetup(); (err != nil) != (want != "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", argv, err)
		}
	}
	delete(p, "ExecCondition")
	p["Requires"] = []string{"sysinit.target"}
	if err := parseUnit(p).checkSetup(); err == nil || !strings.Contains(err.Error(), "start guard") || !strings.Contains(err.Error(), FinishUnit) {
		t.Errorf("nothing is installed: %v", err)
	}
	if err := parseUnit(map[string]any{"LoadState": "not-found"}).checkSetup(); err == nil || !strings.Contains(err.Error(), "not-found") {
		t.Errorf("no such unit: %v", err)
	}
}

func TestSocketWithoutFlushPendingKeepsConnections(t *testing.T) {
	for name, c := range map[string]struct {
		p    map[string]any
		want bool
	}{
		"Debian 12":        {map[string]any{"ActiveState": "active", "FlushPending": false}, true},
		"with the drop-in": {map[string]any{"ActiveState": "active", "FlushPending": true}, false},
		"not active":       {map[string]any{"ActiveState": "inactive", "FlushPending": false}, false},
		"an old systemd":   {map[string]any{"ActiveState": "active"}, true},
		"no such sockets":  {map[string]any{"ActiveState": "inactive", "LoadState": "not-found"}, false},
	} {
		if got := keepsPendingConnections(c.p); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestPackageManagerIsDetectedByItsLock(t *testing.T) {
	lock := filepath.Join(t.TempDir(), "lock")
	locks := []string{filepath.Join(t.TempDir(), "none"), lock}
	f, err := os.Create(lock)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if got, err := packageManagerActivity(locks); got != "" || err != nil {
		t.Errorf("no package manager: %q, %v", got, err)
	}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		t.Fatal(err)
	}
	if got, err := packageManagerActivity(locks); !strings.Contains(got, lock) || err != nil {
		t.Errorf("at work: %q, %v", got, err)
	}
}

func TestHoldFileSurvivesTheSidecarButNotAReboot(t *testing.T) {
	path := HoldPath(t.TempDir())
	held := func(want bool) {
		t.Helper()
		if got, err := StartInhibited(path); got != want || err != nil {
			t.Errorf("held %v, %v, want %v", got, err, want)
		}
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	held(false)
	must(AllowStart(path))
	must(writeHoldFile(path, []string{"a.socket"}, []string{"x.service"}))
	must(writeHoldFile(path, []string{"b.socket", "a.socket"}, nil))
	held(true)
	for range 2 { // the first may be killed before it has started them
		got, err := releaseHoldFile(path)
		if !slices.Equal(got.Stopped, []string{"a.socket", "b.socket"}) || !slices.Equal(got.Dependents, []string{"x.service"}) || err != nil {
			t.Errorf("to be started again: %+v, %v", got, err)
		}
		held(false)
	}
	must(clearHoldDependents(path))
	if got, err := releaseHoldFile(path); len(got.Stopped) != 2 || len(got.Dependents) != 0 || err != nil {
		t.Errorf("to be started again: %+v, %v", got, err)
	}
	must(removeHoldFile(path))
	must(removeHoldFile(path))
	held(false)
	must(holdFile{Boot: "another", Held: true, Stopped: []string{"a.socket"}}.save(path))
	held(false)
	if got, err := releaseHoldFile(path); len(got.Stopped) != 0 || err != nil {
		t.Errorf("of another boot: %+v, %v", got, err)
	}
	must(os.WriteFile(path, []byte("{"), 0o600))
	if _, err := StartInhibited(path); err == nil {
		t.Error("a damaged hold was read")
	}
}

func TestNewSystemdChecksItsOptions(t *testing.T) {
	good := SystemdOptions{Unit: "mysql@main.service", HoldFile: "/x", Logger: slog.New(slog.DiscardHandler)}
	if _, err := NewSystemd(good); err != nil {
		t.Error(err)
	}
	for name, o := range map[string]SystemdOptions{
		"no suffix": {Unit: "mysql", HoldFile: "/x", Logger: good.Logger},
		"a path":    {Unit: "/etc/mysql.service", HoldFile: "/x", Logger: good.Logger},
		"relative":  {Unit: good.Unit, HoldFile: "x", Logger: good.Logger},
		"no logger": {Unit: good.Unit, HoldFile: "/x"},
	} {
		if _, err := NewSystemd(o); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}

// TestEveryCallFailsWithoutSystemd also checks that no call hangs.
func TestEveryCallFailsWithoutSystemd(t *testing.T) {
	if _, err := os.Stat("/run/systemd/private"); err == nil {
		t.Log("systemd runs here; its absence is tried elsewhere")
		return
	}
	path := HoldPath(t.TempDir())
	s, err := NewSystemd(SystemdOptions{Unit: "mysql.service", HoldFile: path, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	for name, do := range map[string]func() error{
		"status":   func() error { _, err := s.Status(t.Context()); return err },
		"operator": func() error { _, _, err := s.OperatorActive(t.Context()); return err },
		"hold":     func() error { return s.InhibitStart(t.Context()) },
		"start":    func() error { return s.Start(t.Context()) },
		"check":    func() error { return s.Check(t.Context()) },
	} {
		if err := do(); err == nil || !strings.Contains(err.Error(), "connect to systemd") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if held, err := StartInhibited(path); held || err != nil {
		t.Errorf("held %v, %v", held, err)
	}
}
