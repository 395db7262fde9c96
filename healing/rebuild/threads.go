package rebuild

import (
	"context"
	"fmt"
	"sync"
	"time"

	"resilver/healing/node/replication"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

// holdThreads takes exclusive control of the replication threads until the rebuild ends, so that no other part of the
// sidecar starts or stops them. After a sidecar crash, the rebuild's journal determines how the threads are restored.
// If it cannot take control, it returns an error that cancels the rebuild.
func (r *Rebuild) holdThreads(ctx context.Context) error {
	if r.threads != nil {
		return nil
	}

	err := replication.RetryWhileHeld(ctx, func() (err error) {
		r.threads, err = r.opts.Replication.Seize(ctx, replication.Rebuild)
		return err
	})
	if err != nil {
		return outcomef(errCancelled, "%w", err)
	}
	return nil
}

// quiesceApplier returns once the SQL thread no longer keeps the live server from being taken offline. The server stays
// in service meanwhile. The caller must hold the threads, and releasing them starts a stopped SQL thread again.
func (r *Rebuild) quiesceApplier(ctx context.Context) error {
	if r.facts.Down != nil {
		return nil
	}

	watchCtx, stopWatching := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { r.reportApplierWork(watchCtx) })
	err := r.threads.QuiesceApplier(ctx)
	stopWatching()
	watcher.Wait()

	if err != nil {
		return fmt.Errorf("wait for the SQL thread's transaction: %w; see `SHOW PROCESSLIST` on %s, and retry when that transaction has ended", err, r.opts.Node)
	}
	return nil
}

// reportApplierWork shows in the status that the rebuild waits for the SQL thread, until ctx ends. The rows of a
// rollback count as progress.
func (r *Rebuild) reportApplierWork(ctx context.Context) {
	defer r.setActivity(stall.Status{})

	started := time.Now()
	var rows uint64
	for retry.Wait(ctx, time.Second) == nil {
		work, err := r.opts.Server.ApplierWork(ctx)
		if err != nil {
			continue
		}
		stall.Report(ctx, stall.Status{
			Activity: "the end of the SQL thread's transaction",
			Elapsed:  time.Since(started),
			Advanced: work.RowsModified != rows,
		})
		rows = work.RowsModified
	}
}

// holdThreadsForRepair takes control of the replication threads for a row repair. The control is not exclusive: a
// failover can still take over the I/O thread. The replica also stays in semi-sync replication. It returns an error
// that cancels the rebuild if it cannot take control, or if the replica is in the middle of leaving semi-sync.
func (r *Rebuild) holdThreadsForRepair(ctx context.Context) error {
	err := replication.RetryWhileHeld(ctx, func() (err error) {
		r.threads, err = r.opts.Replication.Take(replication.Repair)
		return err
	})
	if err == nil {
		err = r.opts.Replication.CheckNotLeavingSemiSync(ctx)
	}
	if err != nil {
		return outcomef(errCancelled, "%w", err)
	}
	return nil
}

// releaseThreads gives up control of the replication threads, if the rebuild has it.
func (r *Rebuild) releaseThreads() {
	if r.threads != nil {
		r.threads.Close(r.processCtx)
		r.threads = nil
	}
}

// resumeThreads starts the replication threads that the rebuild has stopped, if it has control of them. If that fails,
// the reconciler keeps trying.
func (r *Rebuild) resumeThreads() {
	if r.threads != nil {
		_ = r.threads.Resume(r.processCtx)
	}
}

// startThreads starts the I/O and SQL threads, even if they have stopped on an error. Resume starts only threads that
// are recorded as stopped by this rebuild, so Keep first records both. The I/O thread stays stopped if a failover
// has taken control of it.
func (r *Rebuild) startThreads(ctx context.Context) error {
	if err := r.threads.Keep(replication.Both); err != nil {
		return err
	}
	return r.threads.Resume(ctx)
}
