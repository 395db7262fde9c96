package rebuild

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/boot"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestTablespaceMustBeInADirectoryKnownToMySQL checks that external tablespaces are accepted only in the directories
// that MySQL is configured with. MySQL uses no others, even for a tablespace that is created by replication.
func TestTablespaceMustBeInADirectoryKnownToMySQL(t *testing.T) {
	paths := map[string]string{"innodb_directories": "/ext;/other/", "innodb_undo_directory": "./", "innodb_data_home_dir": ""}
	for path, known := range map[string]bool{
		"/ext/lab/t.ibd": true, "/ext/g.ibd": true, "/other/lab/t.ibd": true,
		"/external/lab/t.ibd": false, "/lab/t.ibd": false, "/otherwise/t.ibd": false,
	} {
		err := layout.CheckTablespaceDirs("mysql", paths, []string{path})
		var layoutErr *datadir.LayoutError
		if known != (err == nil) || err != nil && (!errors.As(err, &layoutErr) || !strings.Contains(err.Error(), path)) {
			t.Errorf("%s: %v", path, err)
		}
		if err := layout.CheckTablespaceDirs("mariadb", nil, []string{path}); err != nil {
			t.Errorf("MariaDB: %s: %v", path, err)
		}
	}
}

// newRebuildWithExternalTablespace returns an interrupted rebuild whose clone has one external tablespace, stored as in
// a MariaDB backup: inside the datadir, with a link file that names its real path in externalDir.
func newRebuildWithExternalTablespace(t *testing.T) (h journaltest.Interrupted, r *Rebuild, externalDir string) {
	t.Helper()
	h = journaltest.New(t, state.StepTestStart, false)
	h.Journal.Flavor = "mariadb"

	externalDir = filepath.Join(filepath.Dir(h.Journal.Live.Path), "ext", "lab")
	tablespace := filepath.Join(externalDir, "far.ibd")
	must(t, os.MkdirAll(externalDir, 0o700))
	must(t, os.WriteFile(tablespace, []byte("old"), 0o600))
	must(t, os.WriteFile(filepath.Join(externalDir, "other.ibd"), []byte("foreign"), 0o600))

	clonedSchema := filepath.Join(h.Journal.Staged.Path, "lab")
	must(t, os.MkdirAll(clonedSchema, 0o700))
	must(t, os.WriteFile(filepath.Join(clonedSchema, "far.ibd"), []byte("new"), 0o600))
	must(t, os.WriteFile(filepath.Join(clonedSchema, "far.isl"), []byte(tablespace), 0o600))

	staging := h.StagingArea(t)
	h.Journal.ExternalTablespaces = []string{tablespace}
	dirs, err := swap.AddTablespaceDirs(staging, nil, h.Journal.ExternalTablespaces, h.Journal.ExternalTablespaces)
	must(t, err)
	h.Journal.ManagedDirs = dirs
	must(t, h.Journal.ManagedDirs[0].Prepare("r1"))

	log := slog.New(slog.DiscardHandler)
	opts := &Options{Options: preflight.Options{
		Instance: mysqld.Instance{StateDir: h.StateDir, Logger: log},
		MinFree:  func(int64) int64 { return 0 },
	}}
	return h, &Rebuild{opts: opts, journal: *h.Journal, log: log, staging: staging}, externalDir
}

// TestExternalTablespaceIsPlacedAtItsLinkTarget also checks that a tablespace is refused if its directory was not
// inspected when the rebuild began.
func TestExternalTablespaceIsPlacedAtItsLinkTarget(t *testing.T) {
	h, r, ext := newRebuildWithExternalTablespace(t)
	links, err := swap.HideLinks(h.Journal.Staged)
	h.Must(t, err, r.stageTablespaces(nil, links))
	h.Must(t, datadir.MarkNoStart(h.Journal.Live.Path, "r1"), r.updateJournal(func(j *journal.Journal) { j.Step = state.StepSwap }), boot.Finish(h.StateDir, slog.New(slog.DiscardHandler)))
	for name, want := range map[string]string{"far.ibd": "new", "other.ibd": "foreign", ".resilver/old/r1/far.ibd": "old"} {
		if text, err := os.ReadFile(filepath.Join(ext, name)); err != nil || string(text) != want {
			t.Errorf("%s is %q, %v", name, text, err)
		}
	}
	if _, err := os.Stat(filepath.Join(h.Journal.Live.Path, "lab", "far.isl")); err != nil || h.LiveData(t) != "new" {
		t.Errorf("%v, and the %s data are live", err, h.LiveData(t))
	}

	h, r, _ = newRebuildWithExternalTablespace(t)
	h.Must(t, os.WriteFile(filepath.Join(h.Journal.Staged.Path, "lab", "far2.isl"), []byte("/elsewhere/lab/far2.ibd"), 0o600))
	links, err = swap.HideLinks(h.Journal.Staged)
	h.Must(t, err)
	if err := r.stageTablespaces(nil, links); err == nil || !strings.Contains(err.Error(), "did not exist when the rebuild began") {
		t.Errorf("got %v", err)
	}
}

// TestPreflightKeepsThePrimaryAfterALateProbe covers a probe that times out after the safety checks have passed. This
// node's report then names no source.
func TestPreflightKeepsThePrimaryAfterALateProbe(t *testing.T) {
	r := newRebuildWithLease(t, &fakeCluster{})
	r.journal.Primary = ""
	r.facts.Self.Datadir = t.TempDir()
	if err := os.Mkdir(filepath.Join(r.facts.Self.Datadir, "mysql"), 0o700); err != nil {
		t.Fatal(err)
	}
	r.facts.Primary = &model.PeerState{Report: state.Report{Node: "db1"}}

	if err := r.recordLiveServer(); err != nil || r.journal.Primary != "db1" {
		t.Errorf("the primary is %q: %v", r.journal.Primary, err)
	}
}
