package preflight

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// TestOldDatadirsAreMeasuredOnce checks that the quarantined datadirs on a file system that lacks space are listed with
// their sizes.
func TestOldDatadirsAreMeasuredOnce(t *testing.T) {
	half := journaltest.New(t, state.StepSwap, false)
	place := half.StagingArea(t)
	big := filepath.Join(half.Journal.Live.Path, "big.ibd")
	half.Must(t, os.WriteFile(big, make([]byte, 3<<20), 0o600))
	err := place.Prepare()
	half.Must(t, err)
	half.SwapUntil(t, "")
	old, err := place.Quarantine(datadir.QuarantineRequest{ID: "r1", Old: half.Journal.Live.At(half.Journal.Staged.Path), ServerState: &datadir.ServerState{UniqueDataChecked: true}})
	half.Must(t, err)
	s := &Checker{Options: Options{Instance: mysqld.Instance{Logger: slog.New(slog.DiscardHandler)}, MinFree: func(total int64) int64 { return total }}}
	look := func() []policy.OldDatadir {
		t.Helper()
		g := factCollector{checker: s, datadirPath: place.Live.Path, area: place}
		g.facts.Donors = []policy.DonorFacts{{Node: "db3", State: &model.PeerState{Contents: model.Contents{Bytes: 1 << 20}}}}
		g.checkSpace()
		return g.facts.OldDatadirs
	}
	kept := look()
	if len(kept) != 1 || kept[0].Path != old.Path || kept[0].Bytes < 3<<20 || kept[0].Bytes > 4<<20 || kept[0].SizeIncomplete || kept[0].UniqueDataReason != "" || time.Since(kept[0].Since) > time.Minute {
		t.Fatalf("kept %+v", kept)
	}
	half.Must(t, os.WriteFile(filepath.Join(old.Path, "more.ibd"), make([]byte, 3<<20), 0o600))
	if again := look(); len(again) != 1 || again[0] != kept[0] {
		t.Errorf("measured again: %+v", again)
	}
	s.MinFree = func(int64) int64 { return 0 }
	if kept := look(); len(kept) != 0 {
		t.Errorf("named though there is room: %+v", kept)
	}
	if _, all, err := datadir.EstimateDiskUsage(old, time.Now()); all || err != nil {
		t.Errorf("measured to its end within no time: %v", err)
	}
}

// TestRequiredSpaceIncludesLocalRedoLog matters because the clone's redo log gets this server's size, not the donor's.
func TestRequiredSpaceIncludesLocalRedoLog(t *testing.T) {
	file := func(n int) *fstest.MapFile { return &fstest.MapFile{Data: make([]byte, n)} }
	dir := fstest.MapFS{"ibdata1": file(1), "ib_logfile0": file(10), "ib_logfile1": file(20), "#innodb_redo/#ib_redo7": file(300), "#innodb_redo/#ib_redo8_tmp": file(4000)}
	if n := redoBytes(dir); n != 4330 {
		t.Errorf("%d bytes", n)
	}
}

func TestMemoryShortageIsReportedOnlyUnderALimit(t *testing.T) {
	const need = 400 << 20
	for _, c := range []struct {
		left, limit int64
		refuses     bool
	}{{0, 0, false}, {need, 1 << 30, false}, {need - 1, 1 << 30, true}, {0, need, true}} {
		if got := describeMemoryShortage(c.left, c.limit, need); (got != "") != c.refuses {
			t.Errorf("%d of %d left: %q", c.left, c.limit, got)
		}
	}
}
