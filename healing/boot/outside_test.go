package boot

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/journal/journaltest"
	"resilver/watchdog/state"
)

var swapPoints = map[string]string{
	"swap.moved-out": "old data, none logs", "swap.exchanged": "new data, none logs", "swap.moved-in": "new data, new logs", "": "new data, new logs",
}

// TestInvariant5SwapWithLogsElsewhere: wherever the swap was interrupted,
// finish completes it, and mysqld may not start before.
func TestInvariant5SwapWithLogsElsewhere(t *testing.T) {
	for point, want := range swapPoints {
		h, logs := journaltest.WithLogs(t)
		h.SwapUntil(t, point)
		if got := h.At(t, logs); got != want {
			t.Errorf("%s: %s, want %s", point, got, want)
		}
		if StartGuard(h.State, "") == nil {
			t.Errorf("%s: mysqld may start", point)
		}
		for range 2 {
			h.Do(t, Finish(h.State, slog.New(slog.DiscardHandler)), StartGuard(h.State, ""))
			if got := h.At(t, logs); got != "new data, new logs" {
				t.Errorf("%s: finished with %s", point, got)
			}
		}
	}
}

// TestInvariant5WayBackWithLogsElsewhere: the same on the way back, where the
// new server may have run and made logs of its own.
func TestInvariant5WayBackWithLogsElsewhere(t *testing.T) {
	for point := range swapPoints {
		h, logs := journaltest.WithLogs(t)
		h.SwapUntil(t, point)
		h.Do(t, h.Note(func(j *journal.Journal) { j.Back = true }))
		if point == "" {
			h.Do(t, os.WriteFile(filepath.Join(logs, "binlog.000002"), []byte("new"), 0o600))
		}
		state, err := datadir.Exchanged(h.J.Live, h.J.Staged)
		h.Do(t, err)
		if state == datadir.Done {
			h.Do(t, datadir.Mark(h.J.Live.Path, "rebuild r1"))
			for i := range h.J.Outside {
				h.Do(t, h.J.Outside[i].Evict())
			}
			if StartGuard(h.State, "") == nil {
				t.Errorf("%s: mysqld may start on new data without logs", point)
			}
			_, err := datadir.Exchange(datadir.Undo(h.J.Live, h.J.Staged))
			h.Do(t, err)
		}
		// The machine goes away before the old logs are back.
		h.Do(t, Finish(h.State, slog.New(slog.DiscardHandler)), StartGuard(h.State, ""))
		if got := h.At(t, logs); got != "old data, old logs" {
			t.Errorf("%s: back with %s", point, got)
		}
		if _, err := os.Stat(filepath.Join(logs, "binlog.000002")); err == nil {
			t.Errorf("%s: a log of the new server lies beside the old data", point)
		}
	}
}

// TestSwapListsBeforeItMoves: entries that are not in the journal are never
// moved, and a log that appears meanwhile stops the swap.
func TestSwapListsBeforeItMoves(t *testing.T) {
	h, logs := journaltest.WithLogs(t)
	broken := errors.New("the disk is full")
	if err := h.J.DoSwap(func(func(*journal.Journal)) error { return broken }, func(string) {}); !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	if got := h.At(t, logs); got != "old data, old logs" || h.J.Outside[0].Listed {
		t.Errorf("%s without a journal", got)
	}
	h.SwapUntil(t, "swap.moved-out")
	h.Do(t, os.WriteFile(filepath.Join(logs, "binlog.000009"), nil, 0o600))
	if err := h.J.DoSwap(h.Note, func(string) {}); err == nil || h.Live(t) != "old" {
		t.Errorf("exchanged beside a log from nowhere: %v, the %s data are live", err, h.Live(t))
	}
}

// TestFinishFollowsTheDeviceOutside: so does the device of a directory elsewhere.
func TestFinishFollowsTheDeviceOutside(t *testing.T) {
	h, logs := journaltest.WithLogs(t)
	h.J.Outside[0].Dir.Dev++
	h.Save(t)
	h.Do(t, Finish(h.State, slog.New(slog.DiscardHandler)))
	if got := h.At(t, logs); got != "new data, new logs" {
		t.Error(got)
	}
}

// TestJournalVersions: a journal with directories elsewhere is not one that a
// sidecar which knows of none could take for its own; others are.
func TestJournalVersions(t *testing.T) {
	h, _ := journaltest.WithLogs(t)
	if v := h.Load(t).Version; v != 2 {
		t.Errorf("version %d with directories elsewhere", v)
	}
	flat := journaltest.New(t, state.StepSwap, false)
	flat.Save(t)
	if v := flat.Load(t).Version; v != 1 {
		t.Errorf("version %d of a flat layout", v)
	}
}
