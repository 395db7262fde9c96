package rebuild

import (
	"context"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/state"
)

// gtidLists computes with lists of single GTIDs.
type gtidLists struct{ gtids.Arithmetic }

func (gtidLists) GTIDSubtract(_ context.Context, a, b string) (string, error) {
	inB := func(gtid string) bool { return slices.Contains(strings.Split(b, ","), gtid) }
	return strings.Join(slices.DeleteFunc(strings.Split(a, ","), inB), ","), nil
}

func (l gtidLists) ErrantGTIDs(ctx context.Context, set string, _ uint32, primary state.Observation) (string, error) {
	return l.GTIDSubtract(ctx, set, primary.Executed)
}

type acceptedLeases struct {
	model.Leases
	entry model.Divergence
}

func (l acceptedLeases) State() model.ConsensusState {
	return model.ConsensusState{Accepted: &model.Acceptance{Divergences: []model.Divergence{l.entry}}}
}

func TestWriteDuringTheCloneIsNotDiscarded(t *testing.T) {
	for name, c := range map[string]struct {
		entry       model.Divergence
		atPreflight *string
		lost        string
	}{
		"listed":               {model.Divergence{Node: "db2", DataID: "d", OwnGTIDs: "u2:1"}, new("u2:1,u2:2"), "u2:2"},
		"not compared":         {model.Divergence{Node: "db2", UnknownReason: "down"}, new("u2:1"), "u2:2"},
		"accepted again":       {model.Divergence{Node: "db2", DataID: "d", OwnGTIDs: "u2:1,u2:2"}, new("u2:1"), ""},
		"the previous release": {},
	} {
		r := &Rebuild{opts: &Options{Leases: acceptedLeases{entry: c.entry}}}
		r.opts.Node = "db2"
		r.journal.UUID = "u2"
		r.journal.OwnGTIDs = c.atPreflight
		r.journal.Record.Cause.Reason = state.DiscardedHistory

		lost, err := r.lostGTIDs(t.Context(), gtidLists{}, "u1:1,u1:2,u2:1,u2:2", 2, state.Observation{Executed: "u1:1"})
		if err != nil || lost != c.lost {
			t.Errorf("%s: lost %q, want %q: %v", name, lost, c.lost, err)
		}
	}
}
