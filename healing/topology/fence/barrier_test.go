package fence

import (
	"log/slog"
	"testing"
	"time"

	"resilver/watchdog/state"
)

func TestBarrierWithdrawsOnlyEarlierEvidence(t *testing.T) {
	const now = time.Hour
	for name, c := range map[string]struct {
		unprotectedAt time.Duration
		observed      state.SemiSync // 10 s ago, before the barrier
		wantEvidence  bool
	}{
		"protection has returned": {now - time.Minute, state.SemiSync{On: true, Unacknowledged: 8}, false},
		"more commits skipped it": {now - time.Second, state.SemiSync{On: true, Unacknowledged: 7}, true},
		"semi-sync was off":       {now - time.Minute, state.SemiSync{Unacknowledged: 8}, true},
		"semi-sync had timed out": {now - time.Minute, state.SemiSync{On: true, FellBackToAsync: true, Unacknowledged: 8}, true},
	} {
		store := FileStore{Dir: t.TempDir()}
		skipped := &SkippedAcks{Store: store}
		start := func() *LeaseHolder {
			clock := func() time.Duration { return now }
			return NewLeaseHolder(Options{Store: store, SkippedAcks: skipped, Clock: clock, Logger: slog.New(slog.DiscardHandler)})
		}

		holder := start()
		holder.saveCounters(state.SemiSync{Unacknowledged: 8})
		if err := store.Write(true, HolderState{UnprotectedAt: c.unprotectedAt}); err != nil {
			t.Fatal(err)
		}
		holder.NoteReplicasCaughtUp(t.Context(), state.Observation{At: time.Now().Add(-10 * time.Second), SemiSync: c.observed})

		// The sidecar dies with its server, before another probe.
		unprotected := !start().UnprotectedAt().IsZero()
		outstanding, err := skipped.Outstanding()
		if unprotected != c.wantEvidence || outstanding != c.wantEvidence || err != nil {
			t.Errorf("%s: unprotected %t, outstanding %t, %v", name, unprotected, outstanding, err)
		}
	}
}
