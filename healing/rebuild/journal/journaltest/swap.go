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

// WithLogs is New with binary logs elsewhere, old ones in service
// and new ones placed, beside a file that is not the server's.
func WithLogs(t *testing.T) (h Interrupted, logs string) {
	t.Helper()
	h = New(t, state.StepSwap, false)
	logs = filepath.Join(filepath.Dir(h.J.Live.Path), "logs")
	h.Must(t, os.Mkdir(logs, 0o700),
		os.WriteFile(filepath.Join(logs, "binlog.000001"), []byte("old"), 0o600),
		os.WriteFile(filepath.Join(logs, "error.log"), []byte("foreign"), 0o600),
		os.WriteFile(filepath.Join(h.J.Staged.Path, "binlog.000001"), []byte("new"), 0o600))
	p, err := datadir.StagingAreaFor(h.J.Live.Path, "")
	h.Must(t, err)
	h.J.ExternalDirs, err = layout.ExternalDirs(p, map[string]string{"log_bin_basename": filepath.Join(logs, "binlog")}, "")
	h.Must(t, err)
	if len(h.J.ExternalDirs) != 1 {
		t.Fatalf("outside: %+v", h.J.ExternalDirs)
	}
	o := &h.J.ExternalDirs[0]
	h.Must(t, o.Prepare("r1"), o.StageFrom(h.J.Staged, func(int64) int64 { return 0 }), datadir.MarkNoStart(h.J.Live.Path, "r1"))
	h.Save(t)
	return h, logs
}

// At is which logs lie beside which data.
func (h Interrupted) At(t *testing.T, logs string) string {
	t.Helper()
	if text, err := os.ReadFile(filepath.Join(logs, "error.log")); err != nil || string(text) != "foreign" {
		t.Fatalf("error.log: %q, %v", text, err)
	}
	text, err := os.ReadFile(filepath.Join(logs, "binlog.000001"))
	if err != nil {
		text = []byte("none")
	}
	return fmt.Sprintf("%s data, %s logs", h.Live(t), text)
}

// Update changes the journal, on disk too.
func (h Interrupted) Update(change func(*journal.Journal)) error {
	change(h.J)
	return h.J.Save(h.State, time.Now())
}

// simulatedCrash is a process that died at a failpoint.
type simulatedCrash struct{}

// SwapUntil has the process die at a point of the swap; empty: it ends.
func (h Interrupted) SwapUntil(t *testing.T, point string) {
	t.Helper()
	h.CrashWhen(t, (*swap.Swap).Apply, func(at string) bool { return at == point })
}

// CrashWhen has the process die on its way, forward or back, at the first point where dies says so.
func (h Interrupted) CrashWhen(t *testing.T, way func(*swap.Swap) error, dies func(point string) bool) {
	t.Helper()
	defer func() {
		if r := recover(); r != nil && r != (simulatedCrash{}) {
			panic(r)
		}
	}()
	h.Must(t, way(h.J.JournaledSwap(h.Update, func(at string) {
		if dies(at) {
			panic(simulatedCrash{})
		}
	})))
}
