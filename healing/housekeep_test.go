package healing

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild"
	"resilver/healing/rebuild/journal/journaltest"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestPruneWhereNothingWasRebuilt: a node without a staging area has nothing
// to prune, and nothing to complain of.
func TestPruneWhereNothingWasRebuilt(t *testing.T) {
	f := journaltest.New(t, state.StepStage, false)
	f.Must(t, os.RemoveAll(filepath.Dir(f.Journal.Staged.Path)))
	place, err := datadir.StagingAreaFor(f.Journal.Live.Path, "")
	f.Must(t, err)
	f.Must(t, prune(place, &rebuild.Options{KeepFree: func(int64) int64 { return 1 }}))
}

// observed is a server that is as it says.
type observed struct {
	mysqld.Server
	obs state.Observation
}

func (o observed) Observe(context.Context) state.Observation { return o.obs }

// recording is a group whose last switch is at a stage.
type recording struct {
	model.Leases
	stage state.Stage
}

func (r *recording) State() model.ConsensusState {
	return model.ConsensusState{Primary: &state.PrimaryRecord{RoleChange: &state.RoleChange{Stage: r.stage}}}
}

// TestOpenedServerStartsAsConfigured: a copy that a failed rebuild has left starts closed
// until somebody opens it, who may have made it the primary.
func TestOpenedServerStartsAsConfigured(t *testing.T) {
	h := &Healer{}
	h.opts.StateDir = t.TempDir()
	group := &recording{}
	h.opts.Leases = group
	if err := h.opts.EnableReadOnlyStart(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		obs    state.Observation
		stage  state.Stage
		closed bool
	}{
		{state.Observation{}, "", true}, {state.Observation{Reachable: true, ReadOnly: true}, "", true},
		{state.Observation{Reachable: true}, state.StageDemoting, true}, {state.Observation{Reachable: true}, state.StageDone, false},
	} {
		h.opts.Server, group.stage = observed{obs: c.obs}, c.stage
		if h.clearReadOnlyStartIfWritable(t.Context()); h.opts.ReadOnlyStartEnabled() != c.closed {
			t.Errorf("answers %t, read-only %t: starts closed %t", c.obs.Reachable, c.obs.ReadOnly, !c.closed)
		}
	}
}
