package role

import (
	"context"
	"errors"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// shortLogServer has a binary log that ends before its position.
type shortLogServer struct {
	Server
	err error
}

func (s shortLogServer) SkippedPosition(context.Context) (model.SkippedPosition, error) {
	return model.SkippedPosition{Applied: "0-1-90"}, s.err
}

// TestShortBinlogIsNotAlwaysASkippedPosition covers a replica that really is ahead of a restarted primary. It is
// refused with the same error as one with a skipped position, and all its transactions must count.
func TestShortBinlogIsNotAlwaysASkippedPosition(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*state.Observation)
		crash  state.ID
		err    error
		want   model.SkippedPosition
	}{
		"skipped":              {want: model.SkippedPosition{Applied: "0-1-90"}},
		"the check fails":      {err: errors.New("timeout"), want: model.SkippedPosition{CheckError: "timeout"}},
		"after a crash":        {crash: state.CrashUnverified},
		"not refused":          {change: func(o *state.Observation) { o.Source().Receiver = o.Source().Applier }},
		"replication filters":  {change: func(o *state.Observation) { o.Source().Filters = "Replicate_Do_DB=shop" }},
		"no log_slave_updates": {change: func(o *state.Observation) { o.LogUpdates = false }},
		"a longer relay log":   {change: func(o *state.Observation) { o.Source().Retrieved = "0-1-120" }},
	} {
		obs := state.Observation{
			Reachable: true, Flavor: "mariadb", ReadOnly: true, LogBin: true, LogUpdates: true, Executed: "0-1-100",
			Sources: []state.SourceStatus{{
				AutoPosition: true,
				Retrieved:    "0-1-100",
				Receiver:     state.ThreadStatus{Running: state.ThreadStopped, Errno: 1952},
				Applier:      state.ThreadStatus{Running: state.ThreadRunning},
			}},
		}
		if c.change != nil {
			c.change(&obs)
		}
		reconciler := New(Options{
			Standing: &Standing{Saved: statedir.Open[PersistentState](&statedir.Dir{Path: t.TempDir()}, statedir.RoleFile)},
			Server:   shortLogServer{err: c.err},
			CrashUnverified: func(context.Context, state.Observation) (state.Condition, error) {
				return state.Condition{ID: c.crash}, nil
			},
		})

		if got := reconciler.skippedPosition(t.Context(), &obs); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
