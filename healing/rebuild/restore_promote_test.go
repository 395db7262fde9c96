package rebuild

import (
	"context"
	"errors"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// leasesWithPrimary adds a fakeCluster's primary record to its Raft state.
type leasesWithPrimary struct{ *fakeCluster }

func (l leasesWithPrimary) State() model.ConsensusState {
	consensus := l.fakeCluster.State()
	consensus.Primary = l.record.Load()
	return consensus
}

func TestRestoreStopsPreparingWhenItMustWait(t *testing.T) {
	failover := &state.PrimaryRecord{Node: "db1", RoleChange: &state.RoleChange{Stage: state.StageLeaseExpiring}}
	for name, disturb := range map[string]func(*fakeCluster){
		"failover":    func(c *fakeCluster) { c.record.Store(failover) },
		"quorum loss": func(c *fakeCluster) { c.isolated.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := &fakeCluster{}
			r := newRebuildWithLease(t, cluster)
			r.opts.Leases = leasesWithPrimary{cluster}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()

			mustWait, err := r.runUnlessRestoreMustWait(ctx, func(ctx context.Context) error {
				disturb(cluster)
				<-ctx.Done()
				return ctx.Err()
			})
			if !mustWait || err == nil || err.Error() != r.whyRestoreMustWait().Error() {
				t.Errorf("must wait: %t: %v", mustWait, err)
			}
		})
	}
}

func TestRestoreDoesNotRetryAFailedPreparation(t *testing.T) {
	r := newRebuildWithLease(t, &fakeCluster{})
	for _, want := range []error{nil, errCloneUnusable} {
		mustWait, err := r.runUnlessRestoreMustWait(t.Context(), func(context.Context) error { return want })
		if mustWait || !errors.Is(err, want) {
			t.Errorf("must wait: %t: %v, want %v", mustWait, err, want)
		}
	}
}
