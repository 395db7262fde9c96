package rebuild

import (
	"context"

	"resilver/healing/node/threads"
)

// holdThreads takes exclusive control of the replication threads until the rebuild ends, so that no other part of the
// sidecar starts or stops them. After a sidecar crash, the rebuild's journal determines how the threads are restored.
// If it cannot take control, it returns an error that cancels the rebuild.
func (r *Rebuild) holdThreads(ctx context.Context) error {
	if r.threads != nil {
		return nil
	}

	err := threads.RetryWhileHeld(ctx, func() (err error) {
		r.threads, err = r.opts.Threads.Seize(ctx, threads.Rebuild)
		return err
	})
	if err != nil {
		return outcomef(errCancelled, "%w", err)
	}
	return nil
}

// holdThreadsForRepair takes control of the replication threads for a row repair. The control is not exclusive: a
// failover can still take over the I/O thread. The replica also stays in semi-sync replication. It returns an error
// that cancels the rebuild if it cannot take control, or if the replica is in the middle of leaving semi-sync.
func (r *Rebuild) holdThreadsForRepair(ctx context.Context) error {
	err := threads.RetryWhileHeld(ctx, func() (err error) {
		r.threads, err = r.opts.Threads.Take(threads.Repair)
		return err
	})
	if err == nil {
		err = r.opts.Threads.CheckNotLeavingSemiSync(ctx)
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

// startThreads starts the I/O and SQL threads, even if they have stopped on an error. Resume starts only threads that
// are recorded as stopped by this rebuild, so WillStop first records both. The I/O thread stays stopped if a failover
// has taken control of it.
func (r *Rebuild) startThreads(ctx context.Context) error {
	if err := r.threads.WillStop(threads.Both); err != nil {
		return err
	}
	return r.threads.Resume(ctx)
}
