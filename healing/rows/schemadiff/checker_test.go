package schemadiff

import (
	"log/slog"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// alone is the view of a node that sees nobody.
type alone struct{ model.Cluster }

func (alone) View() state.View { return state.View{Self: "db1"} }

// What a look found missing stands while nobody can look again: a primary that
// is silent for a moment makes no donor of a node that lacks a table.
func TestMissingLastsWhileNothingIsKnown(t *testing.T) {
	running := state.ThreadStatus{Running: state.ThreadRunning}
	stopped := state.ThreadStatus{Running: state.ThreadStopped}
	for _, c := range []struct {
		name    string
		source  []state.SourceStatus
		doubted bool
	}{
		{"the primary is not known", []state.SourceStatus{{Receiver: running, Applier: running}}, true},
		{"replication has stopped", []state.SourceStatus{{Receiver: running, Applier: stopped}}, true},
		{"its server does not answer", nil, true},
		{"it is filtered", []state.SourceStatus{{Receiver: running, Applier: running, Filters: "shop"}}, false},
	} {
		census := &Checker{o: Options{Node: "db2", Cluster: alone{}, DataID: func() string { return "d1" }, Logger: slog.New(slog.DiscardHandler),
			LastObservation: func() state.Observation { return state.Observation{Sources: c.source} }}}
		census.found("d1", "db1", []string{"table shop.orders is missing"})
		if err := census.look(t.Context()); err != nil {
			t.Error(err)
		}
		if got := census.DataCondition() != nil; got != c.doubted {
			t.Errorf("%s: still in doubt: %t", c.name, got)
		}
	}
}
