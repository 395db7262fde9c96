package consensus

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"resilver/watchdog/model"
)

const (
	// noDeadline is the deadline of a critical lease.
	noDeadline = time.Duration(math.MaxInt64)
	// deadlineCheckInterval limits how long a machine that was suspended keeps working before it notices that its
	// lease has expired. Go's timers do not advance during a suspend.
	deadlineCheckInterval = time.Second
	// maxRenewInterval limits how much of a long lease has already passed when a network partition begins.
	maxRenewInterval = 10 * time.Second
)

// heldLease is a lease that this node holds. It implements model.Lease.
type heldLease struct {
	node      *Node
	rebuildID string
	token     uint64
	clusterID string
	ttl       time.Duration

	ctx    context.Context // cancelled when the lease is lost or released
	cancel context.CancelCauseFunc

	phaseMu sync.Mutex // serialises EnterCritical and Release

	loopCtx   context.Context // of watchDeadline and runRenewLoop; cancelled with ctx, or by stopLoops
	stopLoops context.CancelFunc
	loops     sync.WaitGroup

	mu        sync.Mutex
	deadline  time.Duration // on Options.clock
	critical  bool
	lost      bool // ctx has been cancelled
	releasing bool // Release has been called
	released  bool // the release has been committed
}

var _ model.Lease = (*heldLease)(nil)

// newHeldLease starts renewing a granted lease and watching its deadline, which is a time on Options.clock.
func (n *Node) newHeldLease(info model.LeaseInfo, clusterID string, deadline time.Duration) *heldLease {
	ctx, cancel := context.WithCancelCause(context.Background())
	lease := &heldLease{
		node:      n,
		rebuildID: info.ID,
		token:     info.Token,
		clusterID: clusterID,
		ttl:       info.TTL,
		cancel:    cancel,
		deadline:  deadline,
	}
	lease.ctx = &leaseContext{Context: ctx, lease: lease}

	lease.loopCtx, lease.stopLoops = context.WithCancel(lease.ctx)
	lease.loops.Go(lease.watchDeadline)
	lease.loops.Go(lease.runRenewLoop)
	return lease
}

// leaseContext is the context of a heldLease.
type leaseContext struct {
	context.Context
	lease *heldLease
}

// Err returns the context's error, after cancelling the context if the lease's deadline has passed. The timer that
// normally cancels it may fire late.
func (c *leaseContext) Err() error {
	c.lease.checkValid()
	return c.Context.Err()
}

func (h *heldLease) Token() uint64            { return h.token }
func (h *heldLease) ClusterID() string        { return h.clusterID }
func (h *heldLease) Context() context.Context { return h.ctx }

// checkValid reports whether the lease is still valid. If its deadline has passed, it marks the lease as lost.
func (h *heldLease) checkValid() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.checkValidLocked()
}

// checkValidLocked reports whether the lease is still valid. If its deadline has passed, it marks the lease as lost.
// The caller must hold h.mu.
func (h *heldLease) checkValidLocked() bool {
	if !h.lost && h.node.opts.clock() >= h.deadline {
		h.markLostLocked()
	}
	return !h.lost
}

// markLostLocked marks the lease as lost, and cancels its context with model.ErrLeaseLost. The caller must hold h.mu.
func (h *heldLease) markLostLocked() {
	if !h.lost {
		h.lost = true
		h.cancel(model.ErrLeaseLost)
	}
}

// isUsable reports whether the lease is valid and is not being released.
func (h *heldLease) isUsable() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.checkValidLocked() && !h.releasing
}

// isReleasing reports whether Release has been called.
func (h *heldLease) isReleasing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.releasing
}

// timeLeft returns the time until the deadline, or deadlineCheckInterval if the lease has none.
func (h *heldLease) timeLeft() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.deadline == noDeadline {
		return deadlineCheckInterval
	}
	return h.deadline - h.node.opts.clock()
}

// watchDeadline marks the lease as lost as soon as its deadline passes.
func (h *heldLease) watchDeadline() {
	for h.checkValid() {
		wait := max(0, min(deadlineCheckInterval, h.timeLeft()))
		if !sleep(h.loopCtx, wait) {
			return
		}
	}
}

// runRenewLoop renews the lease periodically until h.loopCtx is cancelled. It skips the renewals once the lease is in
// its critical phase (from stopping mysqld onwards) or is being released. The first renewal is sent at once, so that
// the clone's donor learns of the lease sooner. That helps because a Raft follower learns that the lease was committed
// only with the next log entry.
//
// The interval runs from the start of an attempt. Attempts that time out therefore follow each other without a gap, and
// the lease is renewed as soon as a partition ends.
func (h *heldLease) runRenewLoop() {
	interval := min(h.ttl/4, maxRenewInterval)
	for {
		nextAttempt := time.Now().Add(interval)

		h.mu.Lock()
		needsRenewal := !h.critical && !h.releasing
		h.mu.Unlock()
		if needsRenewal {
			h.renewOnce(h.loopCtx, interval)
		}

		if !sleep(h.loopCtx, time.Until(nextAttempt)) {
			return
		}
	}
}

// renewOnce submits one renewal, and extends the deadline if it succeeds. If the leader rejects it, the lease is lost.
func (h *heldLease) renewOnce(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	sentAt := h.node.opts.clock()
	result, _, err := h.node.submit(ctx, command{Op: opRenew, Token: h.token})
	if err != nil {
		h.node.log.Debug("cannot renew the rebuild lease", "token", h.token, "err", err)
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.releasing || h.critical || !h.checkValidLocked() {
		return
	}
	if result.Code != codeOK {
		h.markLostLocked()
		return
	}
	h.deadline = max(h.deadline, sentAt+holderValidity(h.ttl))
}

// EndRepair records in Raft that this node falls back to a clone. Until now, it has used the lease to repair rows or to
// roll back errant transactions (a flashback). EndRepair returns a *model.Refusal while another node holds the rebuild
// lease, and model.ErrLeaseLost if this lease has ended.
func (h *heldLease) EndRepair(ctx context.Context) error {
	ctx, cancel := h.cancelOnLoss(ctx)
	defer cancel()

	result, _, err := h.node.submit(ctx, command{Op: opRenew, Token: h.token, EndRepair: true})
	switch {
	case err != nil:
		return err
	case result.Refusal != nil:
		return result.Refusal
	case result.Code != codeOK:
		return model.ErrLeaseLost
	}
	return nil
}

// EnterCritical asks the leader to move the lease to its critical phase, in which it no longer expires. The holder may
// stop mysqld only after this has returned nil. The error wraps model.ErrLeaseLost if the lease has ended.
func (h *heldLease) EnterCritical(ctx context.Context) error {
	h.phaseMu.Lock()
	defer h.phaseMu.Unlock()
	if !h.checkValid() {
		return fmt.Errorf("enter critical phase: %w", model.ErrLeaseLost)
	}

	// Ask the leader even if the lease is already critical. An operator's `resilver ack` may have ended the lease in
	// the meantime, and another node may be in its critical phase now.
	ctx, cancel := h.cancelOnLoss(ctx)
	defer cancel()
	result, _, err := h.node.submit(ctx, command{Op: opEnterCritical, Token: h.token})

	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case !h.checkValidLocked():
		return fmt.Errorf("enter critical phase: %w", model.ErrLeaseLost)
	case err != nil:
		return fmt.Errorf("enter critical phase: %w", err)
	case result.Refusal != nil:
		return fmt.Errorf("enter critical phase: %w", result.Refusal)
	case result.Code != codeOK:
		h.markLostLocked()
		return fmt.Errorf("enter critical phase: %w", model.ErrLeaseLost)
	}

	h.critical = true
	h.deadline = noDeadline
	return nil
}

// cancelOnLoss returns a child of ctx that is also cancelled when the lease is lost.
func (h *heldLease) cancelOnLoss(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stopWatching := context.AfterFunc(h.ctx, func() { cancel(model.ErrLeaseLost) })
	return ctx, func() {
		stopWatching()
		cancel(nil)
	}
}

// Release ends the lease, records rec as the rebuild's outcome, and stops the renewals. It returns an error only if it
// gets no result from the leader. A lease that had already expired, or was ended by an operator's `resilver ack`, is no
// error. Release may be called more than once.
func (h *heldLease) Release(ctx context.Context, rec model.Record) error {
	h.phaseMu.Lock()
	defer h.phaseMu.Unlock()

	h.mu.Lock()
	h.releasing = true
	alreadyReleased := h.released
	h.mu.Unlock()
	if alreadyReleased {
		return nil
	}

	result, _, err := h.node.submitRelease(ctx, h.token, rec)
	if err != nil {
		return fmt.Errorf("release lease: %w", err)
	}
	if result.Code == codeStale {
		h.node.log.Warn("rebuild lease had already ended when it was released", "token", h.token, "rebuild", h.rebuildID)
	}

	h.stop(true)
	h.node.unregisterLease(h)
	return nil
}

// abandon stops maintaining the lease without releasing it, because the node is stopping.
func (h *heldLease) abandon() { h.stop(false) }

// stop stops the goroutines that renew and watch the lease, and waits for them. The parameter wasReleased says whether
// the leader has confirmed the lease's release. stop also marks the lease as lost, which cancels its context. The
// exception is an unreleased lease in its critical phase (from stopping mysqld onwards). Such a lease does not expire,
// and the work that it protects must be finished.
func (h *heldLease) stop(wasReleased bool) {
	h.mu.Lock()
	if h.released {
		h.mu.Unlock()
		return
	}
	h.released = wasReleased
	if wasReleased || !h.critical {
		h.markLostLocked()
	}
	h.mu.Unlock()

	h.stopLoops()
	h.loops.Wait()
}
