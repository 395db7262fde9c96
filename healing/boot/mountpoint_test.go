package boot

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/journal/journaltest"
)

// whichData is the data that lies in the datadir, none in the middle of the swap.
func whichData(t *testing.T, h journaltest.Half) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(h.J.Live.Path, "which"))
	if err != nil {
		return "none"
	}
	return string(text)
}

// TestP32SwapOfAMountPoint: wherever the swap of a datadir that is a mount
// point was interrupted, finish completes it, and mysqld may not start before;
// both system tablespaces are found and locked all the while.
func TestP32SwapOfAMountPoint(t *testing.T) {
	want := map[string]string{"swap.moved-out": "none", "swap.exchanged": "new", "swap.moved-in": "new", "": "new"}
	for _, home := range []bool{false, true} {
		for point, data := range want {
			h, logs := journaltest.MountPoint(t, home)
			h.SwapUntil(t, point)
			if got := whichData(t, h); got != data {
				t.Errorf("%s: the %s data are live, want %s", point, got, data)
			}
			checkLocks(t, h)
			if StartGuard(h.State, "") == nil {
				t.Errorf("%s: mysqld may start", point)
			}
			for range 2 {
				h.Do(t, Finish(h.State, slog.New(slog.DiscardHandler)), StartGuard(h.State, ""))
				if got := h.At(t, logs); got != "new data, new logs" {
					t.Errorf("%s: finished with %s", point, got)
				}
			}
			checkLocks(t, h)
		}
	}
}

// checkLocks checks that the old and the new system tablespace can be found and
// locked, and no third one is taken for one of them.
func checkLocks(t *testing.T, h journaltest.Half) {
	t.Helper()
	locks, err := h.Load(t).Swap().Lock()
	h.Do(t, err)
	if len(locks) != 2 {
		t.Errorf("locked %+v", locks)
	}
	if _, err := h.Load(t).Swap().Lock(); err == nil {
		t.Error("what is locked was locked once more")
	}
	h.Do(t, locks.Release())
}

// TestP32WayBackOfAMountPoint: the same on the way back, where the new server
// may have run, and the process may die between any two directories.
func TestP32WayBackOfAMountPoint(t *testing.T) {
	for _, home := range []bool{false, true} {
		for _, point := range []string{"swap.moved-out", "swap.exchanged", "swap.moved-in", ""} {
			for dies := range 4 {
				h, logs := journaltest.MountPoint(t, home)
				h.SwapUntil(t, point)
				h.Do(t, h.Note(func(j *journal.Journal) { j.Back = true }))
				if point == "" {
					h.Do(t, os.WriteFile(filepath.Join(logs, "binlog.000002"), []byte("new"), 0o600),
						os.WriteFile(filepath.Join(h.J.Live.Path, "ibtmp1"), []byte("new"), 0o600))
				}
				partlyBack(t, h, dies)
				if StartGuard(h.State, "") == nil {
					t.Errorf("%s: mysqld may start half way back", point)
				}
				if state, err := h.Load(t).Swap().State(); err != nil || state == datadir.Done {
					h.Do(t, err, h.Load(t).Swap().Back())
				} // else the machine goes away before the old entries are back
				h.Do(t, Finish(h.State, slog.New(slog.DiscardHandler)), StartGuard(h.State, ""))
				if got := h.At(t, logs); got != "old data, old logs" {
					t.Errorf("%s, dead after %d: back with %s", point, dies, got)
				}
				for _, path := range []string{filepath.Join(logs, "binlog.000002"), filepath.Join(h.J.Live.Path, "ibtmp1")} {
					if _, err := os.Stat(path); err == nil {
						t.Errorf("%s, dead after %d: %s of the new server lies beside the old data", point, dies, path)
					}
				}
			}
		}
	}
}

// partlyBack does the first parts of the way back that there are to do.
func partlyBack(t *testing.T, h journaltest.Half, parts int) {
	t.Helper()
	j := h.Load(t)
	state, err := j.Swap().State()
	h.Do(t, err)
	todo := []func() error{
		func() error { return j.Outside[1].Evict() }, func() error { return j.Outside[0].Evict() },
		func() error { return j.Outside[0].MoveOldBack("r1") },
	}
	if state == datadir.Done {
		h.Do(t, datadir.Mark(j.Live.Path, "r1"))
		for _, do := range todo[:parts] {
			h.Do(t, do())
		}
	}
}

// TestP32EvictsTheDatadirLast: where one directory cannot be cleared of what the
// new server has made, it stays known that this is left to do.
func TestP32EvictsTheDatadirLast(t *testing.T) {
	h, logs := journaltest.MountPoint(t, false)
	h.SwapUntil(t, "")
	h.Do(t, os.Rename(logs, logs+".away"))
	if err := h.J.Swap().Back(); err == nil {
		t.Error("a directory that is gone was cleared")
	}
	if state, err := h.J.Swap().State(); err != nil || state != datadir.Done {
		t.Errorf("state %q, %v: the %s data are live", state, err, whichData(t, h))
	}
	h.Do(t, os.Rename(logs+".away", logs), h.J.Swap().Back())
	if got := h.At(t, logs); got != "old data, old logs" {
		t.Error(got)
	}
}

// TestJournalOfAMountPoint: one that an older sidecar must not take up, and
// that is not taken up where something else is mounted.
func TestJournalOfAMountPoint(t *testing.T) {
	h, _ := journaltest.MountPoint(t, false)
	if v := h.Load(t).Version; v != 3 {
		t.Errorf("version %d", v)
	}
	h.J.Live.Ino++
	if _, err := h.J.Place(); err == nil {
		t.Error("another directory is taken for the datadir")
	}
}
