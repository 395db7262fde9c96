package mysql

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/state"
)

// TestRepointKeepsTheAppliersState covers an operator who starts the applier after the caller of Repoint has seen it
// stopped, and an earlier attempt that was interrupted after it had reset the channel.
func TestRepointKeepsTheAppliersState(t *testing.T) {
	for _, p := range []*pair{mariaPair(t), &lab.pair} {
		p.waitHealthy(t)
		server := p.replica.server
		source, err := server.SourceConfig(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		source.Password = pw(replPassword)

		for _, step := range []struct {
			operator string
			want     state.Thread
		}{
			{"START REPLICA SQL_THREAD", state.ThreadRunning},
			{"STOP REPLICA SQL_THREAD", state.ThreadStopped},
			{"STOP REPLICA; RESET REPLICA ALL", state.ThreadStopped},
		} {
			for statement := range strings.SplitSeq(step.operator, "; ") {
				p.replica.mustExec(t, statement)
			}
			if err := server.Repoint(t.Context(), source, RepointOptions{LeaveApplierStopped: true}); err != nil {
				t.Fatal(err)
			}
			if got := sourceOf(t, server).Applier.Running; got != step.want {
				t.Errorf("%s, after %s: the applier's state is %q", p.replica.datadir, step.operator, got)
			}
		}

		p.replica.mustExec(t, "START REPLICA")
		p.waitHealthy(t)
	}
}

func TestRepointSetsTheFiltersOfAStoppedReplica(t *testing.T) {
	for _, p := range []*pair{mariaPair(t), &lab.pair} {
		p.waitHealthy(t)
		server := p.replica.server
		source, err := server.SourceConfig(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		source.Password = pw(replPassword)

		for _, filters := range [][]Filter{{{"REPLICATE_IGNORE_DB", "scratch"}}, source.Filters} {
			p.replica.mustExec(t, "STOP REPLICA")
			source.Filters = filters
			if err := server.Repoint(t.Context(), source, RepointOptions{}); err != nil {
				t.Fatal(err)
			}
			if got, err := server.SourceConfig(t.Context()); err != nil || !slices.Equal(got.Filters, filters) {
				t.Errorf("%s: the filters are %v, want %v (%v)", p.replica.datadir, got.Filters, filters, err)
			}
		}
		p.waitHealthy(t)
	}
}
