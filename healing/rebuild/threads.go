package rebuild

import (
	"context"

	"resilver/healing/node/threads"
)

// holdThreads takes the replication threads until the rebuild ends. The journal has what is needed to restore them.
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

// holdThreadsForRepair takes a hold that, unlike a rebuild's, leaves the I/O thread to a failover. The replica's
// acknowledgements still count.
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

func (r *Rebuild) releaseThreads() {
	if r.threads != nil {
		r.threads.Close(r.processCtx)
		r.threads = nil
	}
}

// startThreads starts both threads, also after an error. A failover may keep the I/O thread stopped.
func (r *Rebuild) startThreads(ctx context.Context) error {
	if err := r.threads.WillStop(threads.Both); err != nil {
		return err
	}
	return r.threads.Resume(ctx)
}
