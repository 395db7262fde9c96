package journaltest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/layout"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/state"
)

// NewWithExternalLogs creates and saves a rebuild that was interrupted before its clone replaced the datadir. The
// server's binary logs are in a directory outside the datadir, and the result logs is its path. The old binary logs are
// still in that directory, and those of the clone are ready to be moved in. The directory also holds an unrelated
// error.log, which the rebuild must not move.
func NewWithExternalLogs(t *testing.T) (r Interrupted, logs string) {
	t.Helper()
	r = New(t, state.StepSwap, false)
	logs = filepath.Join(filepath.Dir(r.Journal.Live.Path), "logs")
	r.Must(t, os.Mkdir(logs, 0o700))
	r.Must(t, os.WriteFile(filepath.Join(logs, "binlog.000001"), []byte("old"), 0o600))
	r.Must(t, os.WriteFile(filepath.Join(logs, "error.log"), []byte("foreign"), 0o600))
	r.Must(t, os.WriteFile(filepath.Join(r.Journal.Staged.Path, "binlog.000001"), []byte("new"), 0o600))

	area, err := datadir.StagingAreaFor(r.Journal.Live.Path, "")
	r.Must(t, err)
	r.Journal.ManagedDirs, err = layout.ExternalDirs(area, map[string]string{"log_bin_basename": filepath.Join(logs, "binlog")}, "")
	r.Must(t, err)
	if len(r.Journal.ManagedDirs) != 1 {
		t.Fatalf("external directories: %+v", r.Journal.ManagedDirs)
	}

	dir := &r.Journal.ManagedDirs[0]
	r.Must(t, dir.Prepare("r1"))
	r.Must(t, dir.StageFrom(r.Journal.Staged, func(int64) int64 { return 0 }))
	r.Must(t, datadir.MarkNoStart(r.Journal.Live.Path, "r1"))
	r.Save(t)
	return r, logs
}

// LiveDataAndLogs returns a text such as "new data, old logs", which says whether the datadir and logDir hold the
// original files or the clone's. It fails the test if the unrelated error.log in logDir was moved or changed.
func (r Interrupted) LiveDataAndLogs(t *testing.T, logDir string) string {
	t.Helper()
	if text, err := os.ReadFile(filepath.Join(logDir, "error.log")); err != nil || string(text) != "foreign" {
		t.Fatalf("error.log: %q, %v", text, err)
	}
	text, err := os.ReadFile(filepath.Join(logDir, "binlog.000001"))
	if err != nil {
		text = []byte("none")
	}
	return fmt.Sprintf("%s data, %s logs", r.LiveData(t), text)
}

// Update applies change to the journal and saves it.
func (r Interrupted) Update(change func(*journal.Journal)) error {
	change(r.Journal)
	return r.Journal.Save(r.StateDir, time.Now())
}

// simulatedCrash is the panic value that simulates a crash at a failpoint.
type simulatedCrash struct{}

// SwapUntil starts replacing the live datadir with the rebuild's clone, and simulates a crash at the failpoint named
// point. If point is empty, the swap completes.
func (r Interrupted) SwapUntil(t *testing.T, point string) {
	t.Helper()
	r.CrashWhen(t, (*swap.Swap).Apply, func(at string) bool { return at == point })
}

// CrashWhen runs operation, which replaces the live datadir with the rebuild's clone or undoes that. It simulates a
// crash at the first failpoint for which crashAt returns true.
func (r Interrupted) CrashWhen(t *testing.T, operation func(*swap.Swap) error, crashAt func(point string) bool) {
	t.Helper()
	defer func() {
		if value := recover(); value != nil && value != (simulatedCrash{}) {
			panic(value)
		}
	}()
	r.Must(t, operation(r.Journal.JournaledSwap(r.Update, func(at string) {
		if crashAt(at) {
			panic(simulatedCrash{})
		}
	})))
}
