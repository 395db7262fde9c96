package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"resilver/healing/clone/transfer"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestUnreachableDonorGetsOneLeaseTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &fakeCluster{}
		r := newRebuildWithLease(t, cluster)
		r.opts.LeaseTTL = 2 * time.Minute

		var link donorLink
		ctx, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)
		go r.watchDonor(ctx, &link, cancel)

		after := func(d time.Duration, unreachable, excused bool) {
			t.Helper()
			cluster.peersUnreachable.Store(unreachable)
			time.Sleep(d)
			if link.explainsSilence() != excused || ctx.Err() != nil {
				t.Fatalf("after %s with the donor unreachable (%t): silence excused %t, cancelled by %v",
					d, unreachable, !excused, context.Cause(ctx))
			}
		}
		after(time.Minute, false, false) // a stall of a reachable donor counts
		after(110*time.Second, true, true)
		after(100*time.Second, false, true) // TCP may still be backing off
		after(30*time.Second, false, false)
		after(110*time.Second, true, true) // each partition gets the full time

		time.Sleep(15 * time.Second)
		fault, blamed := errors.AsType[*donorError](context.Cause(ctx))
		if !blamed || !fault.transient || !errors.Is(fault, errInterrupted) {
			t.Errorf("the clone ended with %v", context.Cause(ctx))
		}
	})
}

func TestWhichClonesCountAsInterrupted(t *testing.T) {
	for name, c := range map[string]struct {
		err         error
		interrupted bool
	}{
		"connection lost":               {fmt.Errorf("%w: %w", transfer.ErrIncomplete, transfer.ErrConnectionLost), true},
		"lease lost":                    {model.ErrLeaseLost, true},
		"aborted by the donor":          {&transfer.DonorError{Text: "it stalled", Blameless: true}, true},
		"redo log overrun":              {&transfer.DonorError{Text: "Was only able to copy log from 1 to 2, not 3; try increasing innodb_log_file_size"}, true},
		"other tool failure":            {&transfer.DonorError{Text: "page corruption"}, false},
		"damaged stream":                {transfer.ErrIncomplete, false},
		"cancelled and connection lost": {outcomef(errCancelled, "%w", transfer.ErrConnectionLost), false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRebuildWithLease(t, &fakeCluster{})
			r.journal.Step = state.StepStage
			r.recordOutcome(r.attributeToDonor(t.Context(), c.err))

			r.journal.EndedIn = state.StepStage
			_, interrupted := r.Interrupted()
			if rec := r.Record(); interrupted != c.interrupted || interrupted && (rec.Outcome != model.Cancelled || !rec.NotAttempted) {
				t.Errorf("interrupted %t, outcome %s, charged %t", interrupted, rec.Outcome, !rec.NotAttempted)
			}
		})
	}
}

// leasesWithHistory adds past rebuilds to a cluster.
type leasesWithHistory struct {
	model.Leases
	history []model.Record
}

func (l leasesWithHistory) State() model.ConsensusState {
	return model.ConsensusState{History: l.history}
}

func TestRepeatedInterruptionIsAFailure(t *testing.T) {
	interrupted := model.Record{Node: "db2", Outcome: model.Cancelled, NotAttempted: true, Bytes: 1, Ended: state.StampOf(time.Now())}
	r := newRebuildWithLease(t, &fakeCluster{})
	for earlier := range maxInterruptions + 1 {
		r.opts.Leases = leasesWithHistory{history: slices.Repeat([]model.Record{interrupted}, earlier)}
		if got := r.wasInterrupted(transfer.ErrConnectionLost, nil); got != (earlier < maxInterruptions) {
			t.Errorf("after %d interruptions, the next one counts as such: %t", earlier, got)
		}
	}
}
