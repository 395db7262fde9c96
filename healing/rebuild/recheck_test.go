package rebuild

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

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
		"listed":                          {model.Divergence{Node: "db2", DataID: "d", OwnGTIDs: modeltest.GTIDs("u2:1")}, new(modeltest.GTIDs("u2:1,u2:2")), modeltest.GTIDs("u2:2")},
		"not compared":                    {model.Divergence{Node: "db2", UnknownReason: "down"}, new(modeltest.GTIDs("u2:1")), modeltest.GTIDs("u2:2")},
		"accepted again":                  {model.Divergence{Node: "db2", DataID: "d", OwnGTIDs: modeltest.GTIDs("u2:1,u2:2")}, new(modeltest.GTIDs("u2:1")), ""},
		"journal of the previous release": {},
	} {
		r := &Rebuild{opts: &Options{Leases: acceptedLeases{entry: c.entry}}}
		r.opts.Node = "db2"
		r.journal.UUID = modeltest.UUID("u2")
		r.journal.OwnGTIDs = c.atPreflight
		r.journal.Record.Cause.Reason = state.DiscardedHistory

		lost, err := r.lostGTIDs(modeltest.GTIDs("u1:1,u1:2,u2:1,u2:2"), 2, state.Observation{Executed: modeltest.GTIDs("u1:1")})
		if err != nil || lost != c.lost {
			t.Errorf("%s: lost %q, want %q: %v", name, lost, c.lost, err)
		}
	}
}

func TestRunningThreadsCancelOnlyARebuildForStoppedOnes(t *testing.T) {
	for reason, continues := range map[state.ID]bool{
		state.RowMissing: false, state.Purged: false, state.RelayLog: false,
		state.CrashDamaged: true, state.TransactionsSkipped: true, state.DiscardedHistory: true, state.RepairUnfinished: true,
	} {
		r := &Rebuild{}
		r.journal.Record.Cause = state.State{}.With(state.Condition{ID: reason}).Cause()
		if r.continuesIfReplicating() != continues {
			t.Errorf("a rebuild for %s continues: %t", reason, !continues)
		}
	}
}
