package consensus

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"resilver/watchdog/model"
)

// noDeadline is the deadline of a critical lease.
const noDeadline = time.Duration(math.MaxInt64)

// deadlineCheckInterval bounds how long a machine that slept goes on before it notices
// that its lease is gone: Go's timers stand still while it sleeps.
const deadlineCheckInterval = time.Second

// heldLease is a lease in this node's hand. It implements model.Lease.
type heldLease struct {
	node      *Node
	rebuildID string
	token     uint64
	clusterID string
	ttl       time.Duration

	ctx    context.Context
	cancel context.CancelCauseFunc

	phaseMu sync.Mutex // one change of phase at a time

	loopCtx   context.Context // of the loops: ends with ctx, and with the lease's end
	stopLoops context.CancelFunc
	loops     sync.WaitGroup

	mu        sync.Mutex
	deadline  time.Duration // by the node's clock
	critical  bool
	lost      bool
	releasing bool
	released  bool
}

var _ model.Lease = (*heldLease)(nil)

// newHeldLease starts the watch over a granted lease. sent is when its request was
// first sent.
func (n *Node) newHeldLease(h model.LeaseInfo, group string, deadline time.Duration) *heldLease {
	ctx, cancel := context.WithCancelCause(context.Background())
	l := &heldLease{
		node: n, rebuildID: h.ID, token: h.Token, clusterID: group, ttl: h.TTL,
		cancel: cancel, deadline: deadline,
	}
	l.ctx = &leaseContext{ctx, l}
	l.loopCtx, l.stopLoops = context.WithCancel(l.ctx)
	l.loops.Go(l.watchDeadline)
	l.loops.Go(l.runRenewLoop)
	return l
}

// leaseContext is the lease's context. Asked for its error it looks at the clock,
// because a timer may be late.
type leaseContext struct {
	context.Context
	lease *heldLease
}

func (a *leaseContext) Err() error {
	a.lease.checkValid()
	return a.Context.Err()
}

func (h *heldLease) Token() uint64            { return h.token }
func (h *heldLease) ClusterID() string        { return h.clusterID }
func (h *heldLease) Context() context.Context { return h.ctx }

// checkValid compares deadline and clock, and ends the authority where it is past.
func (h *heldLease) checkValid() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.checkValidLocked()
}

// isUsable says that the lease is alive, and its end has not begun.
func (h *heldLease) isUsable() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.checkValidLocked() && !h.releasing
}

func (h *heldLease) isReleasing() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.releasing
}

func (h *heldLease) checkValidLocked() bool {
	if !h.lost && h.node.opts.clock() >= h.deadline {
		h.markLostLocked()
	}
	return !h.lost
}

func (h *heldLease) markLostLocked() {
	if !h.lost {
		h.lost = true
		h.cancel(model.ErrLeaseLost)
	}
}

// timeLeft is the time to the deadline.
func (h *heldLease) timeLeft() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.deadline == noDeadline {
		return deadlineCheckInterval
	}
	return h.deadline - h.node.opts.clock()
}

// watchDeadline ends the authority at the deadline.
func (h *heldLease) watchDeadline() {
	for h.checkValid() && sleep(h.loopCtx, max(0, min(deadlineCheckInterval, h.timeLeft()))) {
	}
}

// maxRenewInterval limits how much of a long lease has already passed when a network partition begins.
const maxRenewInterval = 10 * time.Second

// runRenewLoop keeps renewing the lease while it is in the copying phase. The first renewal follows the grant at once,
// because the donor learns only from the next log entry that the grant was committed.
//
// The interval runs from the start of an attempt. Attempts that time out therefore follow each other without a
// gap, and the lease is renewed as soon as a partition ends.
func (h *heldLease) runRenewLoop() {
	interval := min(h.ttl/4, maxRenewInterval)
	for {
		next := time.Now().Add(interval)
		h.mu.Lock()
		skip := h.critical || h.releasing
		h.mu.Unlock()
		if !skip {
			h.renewOnce(h.loopCtx, interval)
		}
		if !sleep(h.loopCtx, time.Until(next)) {
			return
		}
	}
}

func (h *heldLease) renewOnce(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	sent := h.node.opts.clock()
	a, _, err := h.node.submit(ctx, command{Op: opRenew, Token: h.token})
	if err != nil {
		h.node.log.Debug("cannot renew the rebuild lease", "token", h.token, "err", err)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.releasing || h.critical || !h.checkValidLocked():
	case a.Code != codeOK:
		h.markLostLocked()
	default:
		h.deadline = max(h.deadline, sent+holderValidity(h.ttl))
	}
}

// EndRepair implements model.Lease.
func (h *heldLease) EndRepair(ctx context.Context) error {
	ctx, cancel := h.cancelOnLoss(ctx)
	defer cancel()

	a, _, err := h.node.submit(ctx, command{Op: opRenew, Token: h.token, EndRepair: true})
	switch {
	case err != nil:
		return err
	case a.Refusal != nil:
		return a.Refusal
	case a.Code != codeOK:
		return model.ErrLeaseLost
	}
	return nil
}

// EnterCritical implements model.Lease.
func (h *heldLease) EnterCritical(ctx context.Context) error {
	h.phaseMu.Lock()
	defer h.phaseMu.Unlock()
	if !h.checkValid() {
		return fmt.Errorf("enter critical phase: %w", model.ErrLeaseLost)
	}
	// Also where it is critical already: an ack may have ended it since, and another
	// node may be critical now.
	ctx, cancel := h.cancelOnLoss(ctx)
	defer cancel()
	a, _, err := h.node.submit(ctx, command{Op: opEnterCritical, Token: h.token})
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.checkValidLocked() {
		return fmt.Errorf("enter critical phase: %w", model.ErrLeaseLost)
	}
	if err != nil {
		return fmt.Errorf("enter critical phase: %w", err)
	}
	if a.Refusal != nil {
		return fmt.Errorf("enter critical phase: %w", a.Refusal)
	}
	if a.Code != codeOK {
		h.markLostLocked()
		return fmt.Errorf("enter critical phase: %w", model.ErrLeaseLost)
	}
	h.critical, h.deadline = true, noDeadline
	return nil
}

// cancelOnLoss ends ctx also with the lease.
func (h *heldLease) cancelOnLoss(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(h.ctx, func() { cancel(model.ErrLeaseLost) })
	return ctx, func() { stop(); cancel(nil) }
}

// Release implements model.Lease. nil also means that the lease had ended
// before, by expiry or by an ack. The request id is the token's, so a repeat
// after a restart is answered too.
func (h *heldLease) Release(ctx context.Context, rec model.Record) error {
	h.phaseMu.Lock()
	defer h.phaseMu.Unlock()
	h.mu.Lock()
	h.releasing = true
	closed := h.released
	h.mu.Unlock()
	if closed {
		return nil
	}
	a, _, err := h.node.submitRelease(ctx, h.token, rec)
	if err != nil {
		return fmt.Errorf("release lease: %w", err)
	}
	if a.Code == codeStale {
		h.node.log.Warn("rebuild lease had already ended when it was released", "token", h.token, "rebuild", h.rebuildID)
	}
	h.stop(true)
	h.node.unregisterLease(h)
	return nil
}

// abandon is called when the node stops: a lease that is copying is lost, one
// that is critical keeps its context, because what it protects must be
// finished and no clock runs against it.
func (h *heldLease) abandon() { h.stop(false) }

// stop ends the loops, and the authority where it may end.
func (h *heldLease) stop(released bool) {
	h.mu.Lock()
	if h.released {
		h.mu.Unlock()
		return
	}
	h.released = released
	if released || !h.critical {
		h.markLostLocked()
	}
	h.mu.Unlock()
	h.stopLoops()
	h.loops.Wait()
}
