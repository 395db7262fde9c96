package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// yieldTimeout is how long a scan or backup gets to release a revoked hold before its applier is started.
	yieldTimeout = 2 * time.Second
	// heldTimeout is how long a caller waits for another holder.
	heldTimeout = 5 * time.Second
)

// ErrHeld means that another holder has the threads, or has taken them away.
var ErrHeld = errors.New("resilver holds the replication threads")

var errReleased = errors.New("the hold on the replication threads has ended")

func heldError(holder Holder) error { return fmt.Errorf("%w for a %s", ErrHeld, holder) }

// RetryWhileHeld repeats try for a few seconds while it fails with [ErrHeld].
func RetryWhileHeld(ctx context.Context, try func() error) error {
	return retry.Until(ctx, heldTimeout, 5*pollInterval, func() (bool, error) {
		err := try()
		return !errors.Is(err, ErrHeld), err
	})
}

// Hold is a job's revocable right to say what it needs of the server's replication. The job must call [Hold.Release].
type Hold struct {
	reconciler *Reconciler
	primary    string // the recorded primary when the hold was taken

	ctx    context.Context //nolint:containedctx // it is the lifetime of the hold
	cancel context.CancelCauseFunc

	// reconciler.mu guards these, apart from need.Holder and need.Seized, which never change.
	need      Need
	interrupt context.CancelCauseFunc // ends the wait for the last need
}

// Take returns a hold. It fails with [ErrHeld] if another job has one, or if a role change needs the threads.
func (r *Reconciler) Take(holder Holder) (*Hold, error) {
	h := r.newHold(Need{Holder: holder})
	if r.roleChangeNeedsThreads(h.primary) {
		return nil, heldError(RoleChange)
	}
	if err := r.activate(h); err != nil {
		return nil, err
	}
	return h, nil
}

// Seize returns a hold that is never revoked, and whose needs are met even during a role change. It is for jobs that
// replace or remove the source. It revokes the active hold, and fails with [ErrHeld] if that is not allowed.
func (r *Reconciler) Seize(ctx context.Context, holder Holder) (*Hold, error) {
	r.revoke(ctx, r.activeHold(), holder)

	h := r.newHold(Need{Holder: holder, Seized: true})
	if err := r.activate(h); err != nil {
		return nil, err
	}
	return h, nil
}

// Adopt returns a hold for a job that an earlier sidecar process has begun, and that may have stopped these threads. They
// are started again in any case. If another job has a hold, the result is revoked already; see [Hold.Err].
func (r *Reconciler) Adopt(holder Holder, stopped Set) *Hold {
	h := r.newHold(Need{Holder: holder, Kept: stopped})
	if err := r.activate(h); err != nil {
		h.cancel(err)
	}
	r.RecordStopped(holder, stopped)
	return h
}

func (r *Reconciler) newHold(need Need) *Hold {
	h := &Hold{reconciler: r, need: need, primary: r.primaryNode(), interrupt: func(error) {}}
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	return h
}

func (r *Reconciler) activate(h *Hold) error {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.active != nil {
		return heldError(r.active.need.Holder)
	}
	r.active = h
	r.holdChanges++
	return nil
}

func (r *Reconciler) deactivate(h *Hold) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if h != nil && r.active == h {
		r.active = nil
		r.holdChanges++
	}
}

func (r *Reconciler) activeHold() *Hold {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.active
}

// keptLocked returns the threads that the active hold keeps.
func (r *Reconciler) keptLocked() Set {
	if r.active == nil {
		return Set{}
	}
	return r.active.need.Kept
}

// roleChangeNeedsThreads reports whether a job could connect the receiver to an outgoing or former primary. primaryAtHold
// is the node that was the primary when the job began.
func (r *Reconciler) roleChangeNeedsThreads(primaryAtHold string) bool {
	record := r.opts.Primary()
	if record == nil {
		return false
	}
	replaced := func(primary string) bool { return primary != "" && primary != record.Node }
	if record.Stage() == state.StageLeaseExpiring || replaced(primaryAtHold) {
		return true
	}

	intent := r.currentIntent()
	stoppedForIt := intent.For == RoleChange && record.ChangeInProgress() || replaced(intent.Primary)
	return intent.Stopped.Receiver && stoppedForIt && !r.IsLeftBehind()
}

// yieldToRoleChange interrupts the active hold's statement if a role change needs the threads, and revokes the hold if that
// is allowed. It does not wait for the turn, which that statement has.
func (r *Reconciler) yieldToRoleChange(ctx context.Context) {
	h := r.activeHold()
	if h == nil || h.need.Seized || !r.roleChangeNeedsThreads(h.primary) {
		return
	}

	r.mu.Lock()
	h.interrupt(heldError(RoleChange))
	r.mu.Unlock()
	r.revoke(ctx, h, RoleChange)
}

// revoke ends h, which may be nil, unless that is not allowed. A job that pauses the applier gets a moment to stop.
func (r *Reconciler) revoke(ctx context.Context, h *Hold, reason Holder) {
	if h == nil || h.need.Seized || h.need.Holder.changesData() {
		return
	}

	if h.Err() == nil {
		r.opts.Logger.Warn("pre-empting a hold on the replication threads", "holder", h.need.Holder, "for", reason)
	}
	h.cancel(heldError(reason))
	if h.need.Holder.pausesApplier() {
		_ = retry.Until(ctx, yieldTimeout, 5*pollInterval, func() (bool, error) { return r.activeHold() != h, nil })
	}
	r.deactivate(h)
}

// PrepareFailover revokes the hold of a scan or a donor's backup and starts the applier, because no failover begins while
// every replica's applier is stopped. It reports whether there was such a hold.
func (r *Reconciler) PrepareFailover(ctx context.Context) (revoked bool) {
	h := r.activeHold()
	if h == nil || !h.need.Holder.pausesApplier() {
		return false
	}

	r.revoke(ctx, h, RoleChange)
	_ = h.resume(ctx) // Run tries again
	return true
}

// Err returns why the hold has ended, or nil. The error is [ErrHeld] if it was revoked.
func (h *Hold) Err() error { return context.Cause(h.ctx) }

// Bind returns a child of ctx that is cancelled when the hold ends.
func (h *Hold) Bind(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	unregister := context.AfterFunc(h.ctx, func() { cancel(h.Err()) })
	return ctx, func(cause error) {
		unregister()
		cancel(cause)
	}
}

// Release ends the hold, and waits until the threads that it has kept run again. If that fails, [Reconciler.Run] keeps
// trying. It may be called more than once.
func (h *Hold) Release(ctx context.Context) error {
	h.cancel(errReleased)
	if !errors.Is(h.Err(), errReleased) { // the one who has revoked it may be waiting, and may have the turn
		h.reconciler.deactivate(h)
	}
	defer h.reconciler.deactivate(h)
	return h.Resume(ctx)
}

// Close is [Hold.Release] without the error.
func (h *Hold) Close(ctx context.Context) { _ = h.Release(ctx) }

// WithSeizedHold calls do with a hold from [Reconciler.Seize]. It does not wait for the threads afterwards.
func (r *Reconciler) WithSeizedHold(ctx context.Context, holder Holder, do func(*Hold) error) error {
	h, err := r.Seize(ctx, holder)
	if err != nil {
		return err
	}
	defer r.deactivate(h)
	defer h.cancel(errReleased)
	return do(h)
}
