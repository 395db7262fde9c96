package boot

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
)

// layouts create a rebuild that is about to swap. In each of them the binary logs are outside the datadir.
var layouts = map[string]func(*testing.T) (journaltest.Interrupted, string){
	"flat":                           journaltest.NewWithExternalLogs,
	"mount point":                    func(t *testing.T) (journaltest.Interrupted, string) { return journaltest.NewOnMountPoint(t, false) },
	"mount point, ibdata1 elsewhere": func(t *testing.T) (journaltest.Interrupted, string) { return journaltest.NewOnMountPoint(t, true) },
}

// crashAtNthFailpoint runs a swap operation and simulates a crash at its nth failpoint. It reports whether the
// operation got that far.
func crashAtNthFailpoint(t *testing.T, h journaltest.Interrupted, operation func(*swap.Swap) error, n int) bool {
	t.Helper()
	h.CrashWhen(t, operation, func(string) bool { n--; return n == 0 })
	return n == 0
}

// assertFinishLeaves checks that mysqld may not start before Finish has run, and that Finish leaves the wanted data and
// logs, also when it runs twice.
func assertFinishLeaves(t *testing.T, h journaltest.Interrupted, logs, want, label string) {
	t.Helper()
	if StartGuard(h.StateDir, "") == nil {
		t.Errorf("%s: mysqld may start", label)
	}
	for range 2 {
		h.Must(t, Finish(h.StateDir, slog.New(slog.DiscardHandler)), StartGuard(h.StateDir, ""))
		if got := h.LiveDataAndLogs(t, logs); got != want {
			t.Errorf("%s: finished with %s", label, got)
		}
	}
}

// TestInvariant5FinishCompletesAnInterruptedSwap crashes at every failpoint of the swap.
func TestInvariant5FinishCompletesAnInterruptedSwap(t *testing.T) {
	for name, layout := range layouts {
		for n, crashed := 1, true; crashed; n++ {
			h, logs := layout(t)
			crashed = crashAtNthFailpoint(t, h, (*swap.Swap).Apply, n)
			assertFinishLeaves(t, h, logs, "new data, new logs", fmt.Sprint(name, " at ", n))
		}
	}
}

// TestInvariant5FinishCompletesAnInterruptedRevert crashes at every failpoint of the revert, after the new server has
// run and created files.
func TestInvariant5FinishCompletesAnInterruptedRevert(t *testing.T) {
	for name, layout := range layouts {
		for n, crashed := 1, true; crashed; n++ {
			h, logs := layout(t)
			h.SwapUntil(t, "")
			created := []string{filepath.Join(logs, "binlog.000002"), filepath.Join(h.Journal.Live.Path, "ibtmp1")}
			h.Must(t, h.Update(func(j *journal.Journal) { j.Reverting = true }), os.WriteFile(created[0], nil, 0o600), os.WriteFile(created[1], nil, 0o600))
			crashed = crashAtNthFailpoint(t, h, (*swap.Swap).Revert, n)
			assertFinishLeaves(t, h, logs, "old data, old logs", fmt.Sprint(name, " at ", n))
			for _, path := range created {
				if _, err := os.Stat(path); err == nil {
					t.Errorf("%s at %d: %s of the new server is left with the old data", name, n, path)
				}
			}
		}
	}
}

// TestRevertFailsWhileTheLogDirIsNotMounted checks that the old server does not start without its binary logs, which
// may be only temporarily missing.
func TestRevertFailsWhileTheLogDirIsNotMounted(t *testing.T) {
	h, logs := journaltest.NewWithExternalLogs(t)
	h.SwapUntil(t, "moved-out")
	h.Must(t, h.Update(func(j *journal.Journal) { j.Reverting = true }), os.Rename(logs, logs+".away"), os.Mkdir(logs, 0o700))
	if Finish(h.StateDir, slog.New(slog.DiscardHandler)) == nil {
		t.Error("the swap was reverted without the logs")
	}
	h.Must(t, os.Remove(logs), os.Rename(logs+".away", logs))
	assertFinishLeaves(t, h, logs, "old data, old logs", "mounted again")
}

// TestSwapMovesOnlyJournaledEntries also checks that a binary log that appears during the swap stops it.
func TestSwapMovesOnlyJournaledEntries(t *testing.T) {
	h, logs := journaltest.NewWithExternalLogs(t)
	broken := errors.New("the disk is full")
	if err := h.Journal.JournaledSwap(func(func(*journal.Journal)) error { return broken }, func(string) {}).Apply(); !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	if got := h.LiveDataAndLogs(t, logs); got != "old data, old logs" {
		t.Errorf("%s without a journal", got)
	}
	h.SwapUntil(t, "moved-out")
	h.Must(t, os.WriteFile(filepath.Join(logs, "binlog.000009"), nil, 0o600))
	if err := h.Journal.JournaledSwap(h.Update, func(string) {}).Apply(); err == nil || h.LiveData(t) != "old" {
		t.Errorf("exchanged despite an unknown log: %v, the %s data are live", err, h.LiveData(t))
	}
}

func TestFinishAcceptsARenumberedDeviceOfAnExternalDir(t *testing.T) {
	h, logs := journaltest.NewWithExternalLogs(t)
	h.Journal.ManagedDirs[0].Dir.Dev++
	h.Save(t)
	assertFinishLeaves(t, h, logs, "new data, new logs", "renumbered")
}

func TestJournalIsRefusedIfAnotherVolumeIsMounted(t *testing.T) {
	h, _ := journaltest.NewOnMountPoint(t, false)
	h.Journal.Live.Ino++
	if _, err := h.Journal.StagingArea(); err == nil {
		t.Error("another directory is taken for the datadir")
	}
}
