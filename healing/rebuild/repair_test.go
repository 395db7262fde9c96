package rebuild

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A backlog must not use up the repair's time, or a replica that replicates again would be cloned.
func TestBacklogDoesNotTimeOutTheRepair(t *testing.T) {
	for backlog, wantCaughtUp := range map[time.Duration]bool{time.Minute: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRebuildWithLease(t, &fakeCluster{primaryTransactions: int(backlog.Seconds())})
			r.opts.Server = &scriptedServer{
				started: time.Now(),
				stateAt: func(d time.Duration) (int, int) { return int(d.Seconds()), 0 },
			}
			ctx, cancel := context.WithTimeout(t.Context(), repairTimeout)
			defer cancel()

			err := r.awaitBacklog(ctx)

			if (err == nil) != wantCaughtUp || ctx.Err() != nil {
				t.Errorf("backlog of %s: returned %v; the repair's context: %v", backlog, err, ctx.Err())
			}
		})
	}
}
