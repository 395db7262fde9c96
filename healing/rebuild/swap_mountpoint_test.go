package rebuild

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/boot"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/sys/statedir"
)

// TestSwapOnAMountPointIncludesTheNewUUID checks that the swap moves the clone's auto.cnf, although step stop has
// replaced that file to assign a new server_uuid.
func TestSwapOnAMountPointIncludesTheNewUUID(t *testing.T) {
	h, logs := journaltest.NewOnMountPoint(t, false)
	r := Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: h.StateDir, Logger: slog.New(slog.DiscardHandler)}}}, journal: *h.Journal, log: slog.New(slog.DiscardHandler)}
	name := filepath.Join(h.Journal.Staged.Path, "auto.cnf")
	before := inodeOf(t, name)
	h.Must(t, r.assignNewUUID())
	if inodeOf(t, name) == before {
		t.Fatal("auto.cnf was not replaced")
	}
	h.Must(t, r.assignNewUUID()) // the second call changes nothing
	*h.Journal = r.journal
	h.Save(t)
	h.Must(t, boot.Finish(h.StateDir, slog.New(slog.DiscardHandler)))
	text, err := os.ReadFile(filepath.Join(h.Journal.Live.Path, "auto.cnf"))
	h.Must(t, err)
	if got := h.LiveDataAndLogs(t, logs); got != "new data, new logs" || !strings.Contains(string(text), r.journal.NewUUID) {
		t.Errorf("%s, with %s", got, text)
	}
}

func inodeOf(t *testing.T, path string) uint64 {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Sys().(*syscall.Stat_t).Ino
}

// TestOldDataOfAMountPointIsQuarantined checks that the files that the swap moved out become the quarantine, and that
// the clone's directory is not left for the next rebuild to find.
func TestOldDataOfAMountPointIsQuarantined(t *testing.T) {
	h, logs := journaltest.NewOnMountPoint(t, false)
	h.SwapUntil(t, "")
	staging, err := h.Journal.StagingArea()
	h.Must(t, err)
	r := Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: h.StateDir}}}, journal: *h.Journal, staging: staging}
	for range 2 {
		h.Must(t, r.quarantineOldDatadir())
	}
	if got := h.LiveDataAndLogs(t, logs); got != "new data, new logs" {
		t.Error(got)
	}
	kept, err := staging.ListQuarantined()
	h.Must(t, err)
	if len(kept) != 1 || kept[0].Ref.Path != filepath.Join(staging.Root, "old", "r1") || len(kept[0].ExternalQuarantines) != 1 {
		t.Fatalf("quarantined: %+v", kept)
	}
	if text, err := os.ReadFile(filepath.Join(kept[0].Ref.Path, "which")); err != nil || string(text) != "old" {
		t.Errorf("%q, %v", text, err)
	}
	if _, err := staging.Find(datadir.NameNew); err == nil {
		t.Error("the copy's directory is left")
	}
}

// TestOfflineMarkerFollowsItsDataOnAMountPoint checks that the marker of a clone that a failed rebuild left offline
// follows the clone into quarantine, and does not apply to the data that replaces it. A mount point keeps its inode
// whichever data it holds.
func TestOfflineMarkerFollowsItsDataOnAMountPoint(t *testing.T) {
	h, _ := journaltest.NewOnMountPoint(t, false)
	h.SwapUntil(t, "")
	staging, err := h.Journal.StagingArea()
	h.Must(t, err, h.Journal.Swap().Quarantine(staging, nil), statedir.Store(mysqld.OfflineMarkerPath(h.StateDir), mysqld.OfflineMarker{Rebuild: "r1", Datadir: h.Journal.Live}))
	for i, offlineBy := range []string{"", "r1"} { // roll back, then roll that back
		kept, err := staging.ListQuarantined()
		h.Must(t, err)
		h.Journal.Record.ID, h.Journal.RollbackID, h.Journal.Staged, h.Journal.Renames = fmt.Sprint("back", i), kept[0].ID, kept[0].Ref, swap.RenamePlan{}
		h.SwapUntil(t, "")
		r := Rebuild{opts: &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: h.StateDir}}}, journal: *h.Journal, staging: staging}
		for range 2 {
			if h.Must(t, r.quarantineOldDatadir()); r.opts.LeftOfflineBy(h.Journal.Live.Path) != offlineBy {
				t.Errorf("the %s data was left offline by %q", h.LiveData(t), r.opts.LeftOfflineBy(h.Journal.Live.Path))
			}
		}
	}
}
