package census

import (
	"log/slog"
	"testing"

	"resilver/watchdog"
)

// alone is the view of a node that sees nobody.
type alone struct{ watchdog.Cluster }

func (alone) View() watchdog.View { return watchdog.View{Self: "db1"} }

// What a look found missing stands while nobody can look again: a primary that
// is silent for a moment makes no donor of a node that lacks a table.
func TestMissingLastsWhileNothingIsKnown(t *testing.T) {
	running := watchdog.ThreadStatus{Running: watchdog.ThreadRunning}
	stopped := watchdog.ThreadStatus{Running: watchdog.ThreadStopped}
	for _, c := range []struct {
		name    string
		source  []watchdog.SourceStatus
		doubted bool
	}{
		{"the primary is not known", []watchdog.SourceStatus{{Receiver: running, Applier: running}}, true},
		{"replication has stopped", []watchdog.SourceStatus{{Receiver: running, Applier: stopped}}, true},
		{"its server does not answer", nil, true},
		{"it is filtered", []watchdog.SourceStatus{{Receiver: running, Applier: running, Filters: "shop"}}, false},
	} {
		census := &Census{o: Options{Node: "db2", Cluster: alone{}, Data: func() string { return "d1" }, Logger: slog.New(slog.DiscardHandler),
			Seen: func() watchdog.Observation { return watchdog.Observation{Sources: c.source} }}}
		census.found("d1", "db1", []string{"table shop.orders is missing"})
		if err := census.look(t.Context()); err != nil {
			t.Error(err)
		}
		if got := census.Doubt() != nil; got != c.doubted {
			t.Errorf("%s: still in doubt: %t", c.name, got)
		}
	}
}
