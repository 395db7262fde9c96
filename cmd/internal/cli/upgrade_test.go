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

// fakeRestartable is busy with what its fields say, for ever or until then.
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

// TestUpgradeRequiresValidBinaryAndIdleSidecar: a new program takes over once it is whole, can run by the
// configuration, and finds nothing under way.
func TestUpgradeRequiresValidBinaryAndIdleSidecar(t *testing.T) {
	const good = "#!/bin/sh\ncase $1 in version) echo 'resilver 2 (go)' ;; check-config) test \"$2\" = r.yaml ;; esac\n"
	for name, c := range map[string]struct {
		program string
		change  func(*upgradeWatcher, *fakeRestartable)
		waits   string // for what, in the log; empty: it takes over
	}{
		"a new program":        {program: good},
		"none":                 {waits: "-"},
		"half a program":       {program: "#!/nowhere\n", waits: "no such file"},
		"another program":      {program: "#!/bin/sh\necho hello\n", waits: "binary is not resilver"},
		"another's file":       {program: good, change: func(s *upgradeWatcher, _ *fakeRestartable) { s.configFile = "old.yaml" }, waits: "exit status 1"},
		"a rebuild":            {program: good, change: func(_ *upgradeWatcher, o *fakeRestartable) { o.busyReason = "rebuild r1" }, waits: "rebuild r1"},
		"a rebuild that began": {program: good, change: func(_ *upgradeWatcher, o *fakeRestartable) { o.retireRefusal = "it begins" }, waits: "it begins"},
		"a unit that ends": {program: good, waits: "by hand", change: func(s *upgradeWatcher, _ *fakeRestartable) {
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

// TestUpgradeWaitsForCompleteBinaryAndEndOfRebuild: a file that still grows is not run, and a busy
// sidecar is left for as long as it is busy.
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

// newTestUpgradeWatcher is the new program beside one that runs, and has none yet.
func newTestUpgradeWatcher(t *testing.T) (*upgradeWatcher, *fakeRestartable, *strings.Builder) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "resilver")
	replaceBinary(t, path, "the program that runs, which is longer")
	open, err := os.Open(path) // as a process holds its own: the inode is not given again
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

// replaceBinary puts a program at path as a package manager does.
func replaceBinary(t *testing.T, path, text string) {
	if err := errors.Join(os.WriteFile(path+".new", []byte(text), 0o755), os.Rename(path+".new", path)); err != nil {
		t.Error(fmt.Errorf("replace the program: %w", err))
	}
}

// TestNoUpgradeWithoutSystemd: nothing would start this process again.
func TestNoUpgradeWithoutSystemd(t *testing.T) {
	t.Setenv("NOTIFY_SOCKET", "")
	ctx, done := cancelOnUpgrade(t.Context(), nil, "", nil)
	if done(); ctx.Err() != nil {
		t.Error("it has ended")
	}
}
