package schemadiff

import (
	"log/slog"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// isolatedCluster is the view of a node that sees no other.
type isolatedCluster struct{ model.Cluster }

func (isolatedCluster) View() state.View { return state.View{Self: "db1"} }

// TestMissingObjectsStayReportedWithoutPrimary checks that an unreachable primary does not make a node that lacks a
// table a donor.
func TestMissingObjectsStayReportedWithoutPrimary(t *testing.T) {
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
		census := &Checker{opts: Options{Node: "db2", Cluster: isolatedCluster{}, DataID: func() string { return "d1" }, Logger: slog.New(slog.DiscardHandler),
			LastObservation: func() state.Observation { return state.Observation{Sources: c.source} }}}
		census.record("d1", "db1", []string{"table shop.orders is missing"})
		if err := census.check(t.Context()); err != nil {
			t.Error(err)
		}
		if got := census.DataCondition() != nil; got != c.doubted {
			t.Errorf("%s: still in doubt: %t", c.name, got)
		}
	}
}
