package boot

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// TestFinishLeavesCompleteDataAfterACrashInAnyStep checks that Finish leaves either the old data or the complete new
// data, and lets mysqld start on it.
func TestFinishLeavesCompleteDataAfterACrashInAnyStep(t *testing.T) {
	mark := func(h journaltest.Interrupted) error { return datadir.MarkNoStart(h.Journal.Live.Path, "r1") }
	exchange := func(h journaltest.Interrupted) error { h.SwapUntil(t, "exchanged"); return nil }
	swap := func(h journaltest.Interrupted) error {
		h.SwapUntil(t, "")
		return datadir.UnmarkNoStart(h.Journal.Live.Path)
	}
	cases := []struct {
		name      string
		step      state.Step
		done      bool
		prepare   []func(journaltest.Interrupted) error
		reverting bool
		outcome   model.Result

		live          string
		wantStep      state.Step
		wantReverting bool
	}{
		{name: "copying", step: state.StepStage, live: "old", wantStep: state.StepStage},
		{name: "test-started", step: state.StepTestStart, done: true, live: "old", wantStep: state.StepTestStart},
		{name: "going offline", step: state.StepStop, live: "old", wantStep: state.StepStop, wantReverting: true},
		{name: "offline", step: state.StepStop, prepare: []func(journaltest.Interrupted) error{mark}, live: "old", wantStep: state.StepStop, wantReverting: true},
		{name: "stopped", step: state.StepStop, done: true, prepare: []func(journaltest.Interrupted) error{mark}, live: "new", wantStep: state.StepStart},
		{name: "swap begun", step: state.StepSwap, prepare: []func(journaltest.Interrupted) error{mark}, live: "new", wantStep: state.StepStart},
		{name: "exchanged", step: state.StepSwap, prepare: []func(journaltest.Interrupted) error{exchange}, live: "new", wantStep: state.StepStart},
		{name: "swap done", step: state.StepSwap, done: true, prepare: []func(journaltest.Interrupted) error{mark, swap, mark}, live: "new", wantStep: state.StepStart},
		{name: "starting", step: state.StepStart, prepare: []func(journaltest.Interrupted) error{swap, mark}, live: "new", wantStep: state.StepStart},
		{name: "started", step: state.StepStart, prepare: []func(journaltest.Interrupted) error{swap}, live: "new", wantStep: state.StepStart},
		{name: "attaching", step: state.StepAttach, prepare: []func(journaltest.Interrupted) error{swap}, live: "new", wantStep: state.StepAttach},
		{name: "reverting, already exchanged back", step: state.StepStart, prepare: []func(journaltest.Interrupted) error{mark}, reverting: true, live: "old", wantStep: state.StepStart, wantReverting: true},
		{name: "reverting, the new server may be in use", step: state.StepStart, prepare: []func(journaltest.Interrupted) error{swap}, reverting: true, live: "new", wantStep: state.StepStart, wantReverting: true},
		{name: "reverting, the new server is stopped", step: state.StepStart, prepare: []func(journaltest.Interrupted) error{swap, mark}, reverting: true, live: "old", wantStep: state.StepStart, wantReverting: true},
		{name: "ended", step: state.StepSwap, outcome: model.RolledBack, live: "old", wantStep: state.StepSwap},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			h := journaltest.New(t, c.step, c.done)
			h.Journal.Reverting, h.Journal.Record.Outcome = c.reverting, c.outcome
			for _, do := range c.prepare {
				h.Must(t, do(h))
			}
			h.Save(t)
			for range 2 { // the second time there is nothing left to do
				h.Must(t, Finish(h.StateDir, slog.New(slog.DiscardHandler)))
				j := h.Load(t)
				if got := h.LiveData(t); got != c.live || j.Step != c.wantStep || j.Reverting != c.wantReverting {
					t.Errorf("the %s data are live, the journal is in step %s, reverting %v", got, j.Step, j.Reverting)
				}
				if err := StartGuard(h.StateDir, ""); err != nil {
					t.Errorf("mysqld may not start: %v", err)
				}
			}
		})
	}
	t.Run("no rebuild", func(t *testing.T) {
		h := journaltest.New(t, "", false)
		h.Must(t, Finish(h.StateDir, slog.New(slog.DiscardHandler)))
	})
}

// TestFinishAcceptsARenumberedDevice covers a file system whose device number changes with the reboot.
func TestFinishAcceptsARenumberedDevice(t *testing.T) {
	for _, step := range []state.Step{state.StepStage, state.StepSwap, state.StepVerify} {
		h := journaltest.New(t, step, false)
		dev := h.Journal.Live.Dev
		h.Journal.Live.Dev, h.Journal.DatadirInfo.Dev, h.Journal.Staged.Dev = dev+1, dev+1, dev+1
		h.Save(t)
		h.Must(t, Finish(h.StateDir, slog.New(slog.DiscardHandler)))
		if j := h.Load(t); j.Live.Dev != dev || j.Staged.Dev != dev || j.DatadirInfo.Dev != dev {
			t.Errorf("%s: the journal has devices %d and %d, want %d", step, j.Live.Dev, j.Staged.Dev, dev)
		}
		if want := map[bool]string{true: "new", false: "old"}[step == state.StepSwap]; h.LiveData(t) != want {
			t.Errorf("%s: the %s data are live", step, h.LiveData(t))
		}
	}
	// A different inode is never accepted, whatever the device number.
	h := journaltest.New(t, state.StepSwap, false)
	h.Journal.Live.Dev++
	h.Journal.Staged.Dev++
	h.Journal.Staged.Ino += 1 << 40
	h.Save(t)
	if err := Finish(h.StateDir, slog.New(slog.DiscardHandler)); err == nil || h.LiveData(t) != "old" {
		t.Errorf("an unknown copy was taken: %v", err)
	}
	if StartGuard(h.StateDir, "") == nil {
		t.Error("mysqld may start")
	}
}

func TestFinishDoesNotActWhileASidecarRuns(t *testing.T) {
	h := journaltest.New(t, state.StepSwap, false)
	h.Save(t)
	unlock, err := statedir.Lock(h.StateDir, 0)
	h.Must(t, err)
	if _, err := statedir.Lock(h.StateDir, 30*time.Millisecond); !errors.Is(err, statedir.ErrInUse) {
		t.Errorf("locked twice: %v", err)
	}
	if err := Finish(h.StateDir, slog.New(slog.DiscardHandler)); !errors.Is(err, statedir.ErrInUse) || h.LiveData(t) != "old" {
		t.Errorf("finish beside a sidecar: %v, the %s data are live", err, h.LiveData(t))
	}
	// If there is nothing to do, Finish succeeds while a sidecar runs, because that sidecar is starting mysqld.
	h.Journal.Step = state.StepAttach
	h.Save(t)
	h.Must(t, Finish(h.StateDir, slog.New(slog.DiscardHandler)))
	h.Journal.Step = state.StepSwap
	h.Save(t)
	h.Must(t, unlock(), Finish(h.StateDir, slog.New(slog.DiscardHandler)))
	if h.LiveData(t) != "new" {
		t.Error("not finished once the sidecar is gone")
	}
}

// TestFinishNeedsBothDatadirsUnused checks that Finish touches neither datadir if a server has bypassed the guards and
// runs on one of them.
func TestFinishNeedsBothDatadirsUnused(t *testing.T) {
	for _, which := range []int{0, 1} {
		h := journaltest.New(t, state.StepStop, true)
		h.Save(t)
		unlock, err := datadir.LockSystemTablespace([]string{h.Journal.Live.Path, h.Journal.Staged.Path}[which])
		h.Must(t, err)
		var busy *datadir.InUseError
		if err := Finish(h.StateDir, slog.New(slog.DiscardHandler)); !errors.As(err, &busy) || h.LiveData(t) != "old" {
			t.Errorf("directory %d in use: %v", which, err)
		}
		h.Must(t, unlock(), Finish(h.StateDir, slog.New(slog.DiscardHandler)))
	}
}

// TestStartGuardReadsTheHoldDuringARevert covers a rebuild that is being reverted. Only the service manager's hold then
// keeps mysqld from starting on the data that is being exchanged.
func TestStartGuardReadsTheHoldDuringARevert(t *testing.T) {
	h := journaltest.New(t, state.StepStart, false)
	h.Journal.Reverting = true
	h.Save(t)
	hold := service.HoldPath(h.StateDir)
	h.Must(t, StartGuard(h.StateDir, ""), os.WriteFile(hold, []byte(`{"boot":"another","held":true}`), 0o600), StartGuard(h.StateDir, ""))
	h.Must(t, os.WriteFile(hold, []byte("{"), 0o600))
	if StartGuard(h.StateDir, "") == nil {
		t.Error("a damaged hold lets mysqld start")
	}
	h.Must(t, journal.Remove(h.StateDir), StartGuard(h.StateDir, ""))
}

// TestFinishCompletesOrRevertsAnInterruptedRollback covers a swap whose staged datadir is in quarantine. An older
// sidecar would not understand this journal.
func TestFinishCompletesOrRevertsAnInterruptedRollback(t *testing.T) {
	for _, c := range []struct {
		step state.Step
		done bool
		want string
	}{
		{state.StepPreflight, true, "old"},
		{state.StepStop, false, "old"},
		{state.StepStop, true, "new"},
		{state.StepSwap, false, "new"},
	} {
		h := journaltest.New(t, c.step, c.done)
		quarantine := filepath.Join(filepath.Dir(h.Journal.Staged.Path), "old")
		h.Must(t, os.Mkdir(quarantine, 0o700), os.Rename(h.Journal.Staged.Path, filepath.Join(quarantine, "r0")))
		h.Journal.Staged.Path = filepath.Join(quarantine, "r0")
		h.Journal.RollbackID, h.Journal.RollbackState, h.Journal.Record.Trigger = "r0", &datadir.ServerState{}, state.TriggerRollback
		h.Save(t)
		h.Must(t, Finish(h.StateDir, slog.New(slog.DiscardHandler)))
		if got := h.LiveData(t); got != c.want {
			t.Errorf("%s, done %t: the %s data are live", c.step, c.done, got)
		}
		if _, err := os.Stat(filepath.Join(quarantine, "r0", "which")); err != nil {
			t.Errorf("%s: %v", c.step, err)
		}
		h.Must(t, StartGuard(h.StateDir, ""))
	}
}
