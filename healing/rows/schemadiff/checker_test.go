package schemadiff

import (
	"log/slog"
	"testing"

	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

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
		opts := Options{DataID: func() string { return "d1" }, Files: testFiles(t.TempDir()), Logger: slog.New(slog.DiscardHandler)}
		New(opts).record("d1", "db1", []string{"table shop.orders is missing"})

		opts.Files = testFiles(opts.Files.Path) // the sidecar restarts
		census := New(opts)
		if err := census.check(t.Context(), &pass.Snapshot{View: state.View{Self: "db2"}, Local: state.Observation{Sources: c.source}}); err != nil {
			t.Error(err)
		}
		if got := census.DataCondition() != nil; got != c.doubted {
			t.Errorf("%s: still in doubt: %t", c.name, got)
		}
	}
}

func testFiles(dir string) *statedir.Dir {
	return &statedir.Dir{Path: dir, Logger: slog.New(slog.DiscardHandler)}
}
