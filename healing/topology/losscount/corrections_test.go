package losscount

import (
	"log/slog"
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

func TestCorrectionIsResentUntilTheClusterHasIt(t *testing.T) {
	dir := t.TempDir()
	start := func() *Counter {
		return &Counter{Files: &statedir.Dir{Path: dir, Logger: slog.New(slog.DiscardHandler)}}
	}
	failedAt := time.Now()
	failover := func(epoch uint64, at time.Time, missing state.Missing) state.RoleChange {
		return state.RoleChange{StartEpoch: epoch, Failover: &state.Failover{Lossless: true, LastAliveAt: state.StampOf(at), Missing: missing}}
	}
	truncated := state.Missing{Transactions: 2, Compared: true}
	complete := state.Missing{Transactions: 2, Compared: true, SemiSyncSkipped: true}

	// The count is attempted every second until it succeeds.
	s := start()
	s.saveCorrection(failover(7, failedAt, state.Missing{}), complete)
	s.saveCorrection(failover(7, failedAt, state.Missing{}), complete)

	for name, c := range map[string]struct {
		recorded state.RoleChange
		resent   int
	}{
		"an older leader truncated it": {failover(7, failedAt, truncated), 1},
		"it never arrived":             {failover(7, failedAt, state.Missing{}), 1},
		"the cluster has it":           {failover(7, failedAt, complete), 0},
		"another failover":             {failover(8, failedAt, truncated), 0},
		"the epoch of a new cluster":   {failover(7, failedAt.Add(time.Hour), truncated), 0},
	} {
		before := c.recorded.Failover.Missing
		corrected := start().correctedFailovers([]state.RoleChange{c.recorded})

		if len(corrected) != c.resent || c.resent > 0 && !corrected[0].Failover.NeedsAck() {
			t.Errorf("%s: %+v", name, corrected)
		}
		if c.recorded.Failover.Missing != before {
			t.Errorf("%s: the shared record was modified", name)
		}
	}
}
