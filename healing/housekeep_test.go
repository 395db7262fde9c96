package healing

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/watchdog/state"
)

func TestPruneSucceedsWithoutAStagingArea(t *testing.T) {
	f := journaltest.New(t, state.StepStage, false)
	f.Must(t, os.RemoveAll(filepath.Dir(f.Journal.Staged.Path)))
	staging, err := datadir.StagingAreaFor(f.Journal.Live.Path, "")
	f.Must(t, err)
	f.Must(t, prune(staging, &rebuild.Options{KeepFree: func(int64) int64 { return 1 }}))
}

// fixedServer is a server that always returns the same observation.
type fixedServer struct {
	mysqld.Server
	obs state.Observation
}

func (o fixedServer) Observe(context.Context) state.Observation { return o.obs }

// TestWritableServerClearsTheReadOnlyStartOfARebuild checks that a clone that a failed rebuild has left starts
// read-only only until an operator makes it writable.
func TestWritableServerClearsTheReadOnlyStartOfARebuild(t *testing.T) {
	h := &Healer{Current: &Current{}}
	h.opts.StateDir = t.TempDir()
	if err := errors.Join(h.opts.HoldReadOnlyStart(mysqld.ForRebuild), h.opts.HoldReadOnlyStart(mysqld.ForRole)); err != nil {
		t.Fatal(err)
	}

	for _, obs := range []state.Observation{{}, {Reachable: true, ReadOnly: true}, {Reachable: true}} {
		h.opts.Server = fixedServer{obs: obs}
		h.clearReadOnlyStartIfWritable(t.Context())

		if held := h.opts.HoldsReadOnlyStart(mysqld.ForRebuild); held == obs.Writable() {
			t.Errorf("reachable %t, read-only %t: held %t", obs.Reachable, obs.ReadOnly, held)
		}
		if !h.opts.HoldsReadOnlyStart(mysqld.ForRole) {
			t.Error("the hold for the role is gone")
		}
	}
}
