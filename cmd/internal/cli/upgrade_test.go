package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// fakeRestartable is busy for busyReason until busyUntil, or forever if that is zero. retireRefusal simulates work that
// starts between Busy and Retire.
type fakeRestartable struct {
	busyReason, retireRefusal string
	busyUntil                 time.Time
}

func (o *fakeRestartable) Busy() string {
	if !o.busyUntil.IsZero() && time.Now().After(o.busyUntil) {
		return ""
	}
	return o.busyReason
}

func (o *fakeRestartable) Retire() string { return o.Busy() + o.retireRefusal }

// TestUpgradeRequiresValidBinaryAndIdleSidecar checks that a new binary takes over only if it runs, accepts the
// configuration, and interrupts no work.
func TestUpgradeRequiresValidBinaryAndIdleSidecar(t *testing.T) {
	const good = "#!/bin/sh\ncase $1 in version) echo 'resilver 2 (go)' ;; check-config) test \"$2\" = r.yaml ;; esac\n"
	for name, c := range map[string]struct {
		program string
		change  func(*upgradeWatcher, *fakeRestartable)
		waits   string // the logged reason to wait; "" if the upgrade proceeds, "-" if nothing is logged
	}{
		"a new program":                      {program: good},
		"none":                               {waits: "-"},
		"binary that cannot run":             {program: "#!/nowhere\n", waits: "no such file"},
		"another program":                    {program: "#!/bin/sh\necho hello\n", waits: "binary is not resilver"},
		"configuration rejected":             {program: good, change: func(s *upgradeWatcher, _ *fakeRestartable) { s.configFile = "old.yaml" }, waits: "exit status 1"},
		"a rebuild":                          {program: good, change: func(_ *upgradeWatcher, o *fakeRestartable) { o.busyReason = "rebuild r1" }, waits: "rebuild r1"},
		"a rebuild starts during the checks": {program: good, change: func(_ *upgradeWatcher, o *fakeRestartable) { o.retireRefusal = "it begins" }, waits: "it begins"},
		"unit without Restart=always": {program: good, waits: "by hand", change: func(s *upgradeWatcher, _ *fakeRestartable) {
			s.checkRestartPolicy = func(context.Context) error { return errors.New("by hand") }
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s, o, log := newTestUpgradeWatcher(t)
			if c.change != nil {
				c.change(s, o)
			}
			if c.program != "" {
				replaceBinary(t, s.path, c.program)
			}
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				if took := s.awaitUpgrade(ctx); took != (c.waits == "") {
					t.Errorf("it takes over: %v\n%s", took, log)
				}
			})
			if c.waits != "-" && (!strings.Contains(log.String(), c.waits) || strings.Count(log.String(), "\n") != 1) {
				t.Errorf("logged, and wanted %q once:\n%s", c.waits, log)
			}
		})
	}
}

// TestUpgradeWaitsForCompleteBinaryAndEndOfRebuild checks that a file that is still growing is not run, and that a busy
// sidecar is not stopped.
func TestUpgradeWaitsForCompleteBinaryAndEndOfRebuild(t *testing.T) {
	s, o, log := newTestUpgradeWatcher(t)
	synctest.Test(t, func(t *testing.T) {
		text, began := "#!/bin/sh\necho resilver 2\n", time.Now()
		o.busyReason, o.busyUntil = "rebuild r1", began.Add(time.Hour)
		go func() {
			for range 10 {
				text += "# more\n"
				replaceBinary(t, s.path, text)
				time.Sleep(restartCheckInterval)
			}
		}()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		if !s.awaitUpgrade(ctx) || time.Since(began) < time.Hour || time.Since(began) > time.Hour+time.Minute {
			t.Errorf("after %s\n%s", time.Since(began), log)
		}
	})
}

// newTestUpgradeWatcher returns a watcher whose binary has not been replaced yet, with its fake sidecar and its log.
func newTestUpgradeWatcher(t *testing.T) (*upgradeWatcher, *fakeRestartable, *strings.Builder) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "resilver")
	replaceBinary(t, path, "the program that runs, which is longer")
	open, err := os.Open(path) // kept open like a running binary, so that its inode is not reused
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = open.Close() })
	runs, err := open.Stat()
	if err != nil {
		t.Fatal(err)
	}
	var o fakeRestartable
	var log strings.Builder
	return &upgradeWatcher{path: path, runningFile: runs, configFile: "r.yaml", checkRestartPolicy: func(context.Context) error { return nil }, process: &o,
		logger: slog.New(slog.NewTextHandler(&log, nil))}, &o, &log
}

// replaceBinary replaces the file at path by a rename, as a package manager does.
func replaceBinary(t *testing.T, path, text string) {
	if err := errors.Join(os.WriteFile(path+".new", []byte(text), 0o755), os.Rename(path+".new", path)); err != nil {
		t.Error(fmt.Errorf("replace the program: %w", err))
	}
}

// TestNoUpgradeWithoutSystemd checks that the process keeps running if nothing would start it again.
func TestNoUpgradeWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	ctx, done := cancelOnUpgrade(t.Context(), nil, "", nil)
	if done(); ctx.Err() != nil {
		t.Error("it has ended")
	}
}
