package rebuild

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

const (
	drillPollInterval = time.Second
	// drillBlockerGrace is how long a blocker must last, because the load of cloning can make a single probe fail.
	drillBlockerGrace = 5 * time.Second
	// reconnectTime covers the I/O thread's default retry interval after a network partition.
	reconnectTime = 75 * time.Second
)

// cancelOnDrillBlocker returns a child of ctx that is cancelled when a drill (test rebuild) must not continue, for
// example because a real rebuild is waiting for the drill to end.
func (r *Rebuild) cancelOnDrillBlocker(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { r.watchDrillBlockers(ctx, cancel) })
	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}

// watchDrillBlockers polls for a reason to end the drill (test rebuild), and calls cancel once a reason has lasted for
// drillBlockerGrace. The reasons are that this node is the primary, that it is not replicating, or that some node is
// waiting for a real rebuild. It returns after calling cancel, or when ctx ends.
func (r *Rebuild) watchDrillBlockers(ctx context.Context, cancel context.CancelCauseFunc) {
	ticker := time.NewTicker(drillPollInterval)
	defer ticker.Stop()
	var blockedSince time.Time
	kind := r.kind()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}

		view := r.opts.Cluster.View()
		if kind.Yielding() == state.YieldsToRebuildsAndBackups {
			if work := policy.RestoreTestYields(view, r.opts.Leases.State(), time.Now()); work != "" {
				cancel(outcomef(errCancelled, "%s cancelled for higher-priority work: %s", kind, work))
				return
			}
		}
		blocker := policy.YieldReason(kind, view, r.opts.Policy().MaxReportAge)
		if r.isUploading() { // it holds no lease, so only this node's own rebuild has to wait for it
			blocker = ""
			if view.NeedsClone(view.Self) {
				blocker = view.Self + " needs a rebuild"
			}
		}
		// A short network partition also disconnects replication. That is no reason to cancel while it reconnects.
		partition := r.lastPartition.Load()
		reconnecting := partition != nil && time.Since(*partition) < reconnectTime && view.Nodes[view.Self].Class == state.ClassTransient

		switch {
		case blocker == "", reconnecting:
			blockedSince = time.Time{}
		case blockedSince.IsZero():
			blockedSince = time.Now()
		case time.Since(blockedSince) >= drillBlockerGrace:
			r.log.Info("cancelling the drill for higher-priority work", "reason", blocker)
			cancel(outcomef(errCancelled, "%s cancelled for higher-priority work: %s", kind, blocker))
			return
		}
	}
}
