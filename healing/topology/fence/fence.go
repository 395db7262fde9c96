package fence

import (
	"context"
	"errors"
)

// fenceIfDue fences the server (sets it read-only, or kills it) if the primary lease is about to expire. It also does
// so if mysqld is shutting down while commits wait for semi-sync, because the shutdown would confirm those commits to
// their clients.
func (h *LeaseHolder) fenceIfDue(ctx context.Context, lease *LeaseConfig) {
	h.mu.Lock()
	urgent := h.shutdown.urgent
	h.shutdown.urgent = false
	h.mu.Unlock()
	if urgent {
		h.Fence(ctx, "mysqld is shutting down while commits wait for a semi-sync acknowledgement")
	}
	if h.remaining() > lease.fenceMargin() {
		return
	}

	h.readOther() // the other process (sidecar or standby fence process) may have renewed the lease
	if h.remaining() <= lease.fenceMargin() && h.MayBeWritable() {
		h.Fence(ctx, "the primary lease was not renewed by a quorum of sidecars")
	}
}

// Fence sets the server read-only, and kills mysqld if that does not succeed before the lease expires. A healthy server
// that accepts no new session, for example at max_connections, may therefore be killed. Fence does nothing if there is
// no lease, or if the server is known to be read-only or down.
func (h *LeaseHolder) Fence(ctx context.Context, reason string) {
	h.fenceLock <- struct{}{}
	defer func() { <-h.fenceLock }()
	h.reloadLease()
	lease := h.ActiveLease()
	h.readOther()
	if lease == nil || !h.MayBeWritable() {
		return
	}

	began := h.opts.Clock()
	// Allow a moment even if the deadline has passed, as after a suspend: a kill costs a crash recovery.
	untilKill := min(h.remaining(), lease.fenceMargin()) - lease.killMargin()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(untilKill, lease.interval()/4))
	defer cancel()

	done := make(chan error, 1)
	h.tasks.Go(func() {
		// This runs in the background, because a hung disk must not delay fencing.
		_ = h.publish(func(s *HolderState) { s.FencedAt = max(s.FencedAt, began) })
	})
	h.tasks.Go(func() { done <- h.opts.Node.Fence(ctx) })
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}

	h.noteFinalCounters(ctx, lease)

	h.readOther()
	fenceFailed := err != nil && h.MayBeWritable()
	if fenceFailed || h.mayBecomeWritableTooLate(lease) {
		h.kill(lease, reason, err)
	} else if !h.combinedState().WritablePending {
		h.opts.Logger.Warn("fenced the primary (set it read-only)", "reason", reason)
	}

	notWritable := err == nil || h.opts.Node.ProcessExited(lease.Process)
	h.mu.Lock()
	h.own.FencedAt = h.opts.Clock()
	if notWritable && began > h.own.ObservedAt {
		h.own.ObservedAt = began
		h.own.NotWritable = true
	}
	h.mu.Unlock()

	h.tasks.Go(func() { _ = h.publish(func(*HolderState) {}) })
	h.opts.OnFenced()
}

// mayBecomeWritableTooLate reports whether a call of SetWritable is still in progress although the lease is about to
// expire. That call could turn read_only off at any later time, so only killing mysqld is safe.
func (h *LeaseHolder) mayBecomeWritableTooLate(lease *LeaseConfig) bool {
	return h.combinedState().WritablePending && h.remaining() <= lease.killMargin()+lease.interval()/2
}

// kill kills mysqld unless it has already exited, and logs that. reason says why the server had to be fenced. fenceErr
// is the error, if any, of the attempt to set it read-only.
func (h *LeaseHolder) kill(lease *LeaseConfig, reason string, fenceErr error) {
	if h.opts.Node.ProcessExited(lease.Process) {
		return
	}
	err := h.opts.Node.Kill(lease.Process)
	h.opts.Logger.Error("killed the primary because it could not be set read-only safely before the primary lease expired; it restarts read-only",
		"reason", reason, "pid", lease.Process.PID, "error", errors.Join(fenceErr, err))
}
