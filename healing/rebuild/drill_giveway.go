package rebuild

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog"
)

const (
	wayTick     = time.Second
	wayPatience = 5 * time.Second // one look that went unanswered under the copy's load is not enough
)

// givingWay ends a drill as soon as a rebuild may need the lease.
func (r *Rebuild) givingWay(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { r.giveWay(ctx, cancel) })
	return ctx, func() { cancel(nil); watch.Wait() }
}

// giveWay ends a drill that is in the way of a rebuild.
func (r *Rebuild) giveWay(ctx context.Context, giveUp context.CancelCauseFunc) {
	tick := time.NewTicker(wayTick)
	defer tick.Stop()
	var since time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		why := watchdog.GivesWay(r.o.Cluster.View(), r.o.Policy().Fresh)
		switch {
		case why == "":
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= wayPatience:
			r.log.Info("drill gives way", "reason", why)
			giveUp(endf(errCancelled, "it gives way: %s", why))
			return
		}
	}
}
