package healing

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/rebuild"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// The watchdog loop starts an automatic rebuild again for as long as the fault lasts. A clone that an operator
// requested has no such fault behind it, so the Healer repeats the request if the clone was interrupted.

const (
	maxRetries = 3
	// retryWindow is how long a retry waits for its safety checks to pass. Nobody expects a rebuild much later.
	retryWindow      = time.Hour
	minRetryInterval = 2 * time.Second
	maxRetryInterval = 15 * time.Second
)

var errPromoted = errors.New("the node has become the primary")

// pendingRetry is an operator's request whose clone was interrupted.
type pendingRetry struct {
	model.Retry
	plan  watchdog.RebuildPlan
	count int                // retries so far, including the one that waits
	wait  context.Context    // ends when the retry is no longer wanted
	stop  context.CancelFunc // ends wait
}

// waiting reports whether a retry is scheduled and has not started yet. p may be nil.
func (p *pendingRetry) waiting() bool { return p != nil && p.WaitingFor != "" }

// Retry returns the status of the automatic retry of an operator's clone that was interrupted, or nil if there is
// nothing to report.
func (h *Healer) Retry() *model.Retry {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.retry == nil {
		return nil
	}
	return new(h.retry.Retry)
}

// scheduleRetryLocked lets [Healer.RunRetries] repeat an interrupted rebuild once its safety checks pass. It does
// nothing if no operator requested the rebuild, or if it has been retried maxRetries times. Nor does it repeat a
// --wipe-first rebuild that has not deleted the data yet, or an operation whose age identity it would have to keep. The
// caller must hold h.mu.
func (h *Healer) scheduleRetryLocked(plan watchdog.RebuildPlan, interrupted model.Record) {
	if !plan.Identity.IsZero() {
		return
	}

	next := &pendingRetry{Retry: model.Retry{FirstID: interrupted.ID}, plan: plan, count: 1}
	if h.retry != nil && h.retry.LatestID == interrupted.ID {
		next.FirstID, next.plan, next.count = h.retry.FirstID, h.retry.plan, h.retry.count+1
	}

	// A wipe that has not happened yet needs a new decision by the operator.
	wipeOutstanding := next.plan.WipeFirst && h.Wiped() == nil
	scheduled := interrupted.IsScheduledBackup() || interrupted.By == model.ByTestSchedule // the scheduler repeats it, possibly on another node
	if !next.plan.Manual || scheduled || wipeOutstanding || next.count > maxRetries {
		return
	}
	h.dropRetryLocked()
	next.plan.WipeFirst = false
	next.plan.Override = rebuild.LastingOverrides(next.plan.Override)
	next.LatestID = interrupted.ID
	next.WaitingFor = interrupted.Error

	next.wait, next.stop = context.WithTimeout(h.lifetime, retryWindow)
	h.retry = next
	select {
	case h.retryScheduled <- struct{}{}:
	default:
	}
}

// Evaluate decides on a request with all safety checks; see [watchdog.Loop.Evaluate].
type Evaluate func(context.Context, policy.RebuildRequest) (model.Decision, watchdog.RebuildPlan)

// RunRetries repeats the interrupted clones that an operator has requested, until ctx ends.
func (h *Healer) RunRetries(ctx context.Context, evaluate Evaluate) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-h.retryScheduled:
		}

		h.mu.Lock()
		pending := h.retry
		h.mu.Unlock()
		if pending == nil {
			continue
		}

		detach := context.AfterFunc(ctx, pending.stop)
		h.retryWhenAllowed(pending.wait, pending, evaluate)
		detach()
		pending.stop()
	}
}

// retryWhenAllowed tries, at growing intervals, to start the interrupted rebuild again. It returns when a rebuild has
// started, and gives up if ctx ends or this node becomes the primary.
func (h *Healer) retryWhenAllowed(ctx context.Context, pending *pendingRetry, evaluate Evaluate) {
	var err error
	for interval := minRetryInterval; retry.Wait(ctx, interval) == nil; interval = min(2*interval, maxRetryInterval) {
		if err = h.repeatRequest(ctx, pending.plan, evaluate); err == nil {
			return
		}
		if errors.Is(err, errPromoted) {
			break
		}

		h.mu.Lock()
		if pending.waiting() {
			pending.WaitingFor = err.Error()
		}
		h.mu.Unlock()
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if pending.waiting() {
		pending.WaitingFor = ""
		h.opts.Logger.Warn("the interrupted clone will not start again", "rebuild", pending.LatestID, "error", err)
	}
}

// repeatRequest starts a new rebuild for the request in the original plan, if all safety checks pass now. It returns
// errPromoted if this node has become the primary.
func (h *Healer) repeatRequest(ctx context.Context, original watchdog.RebuildPlan, evaluate Evaluate) error {
	if primary := h.opts.Leases.State().Primary; primary != nil && primary.Node == h.opts.Node {
		return errPromoted
	}

	decision, plan := evaluate(ctx, original.RebuildRequest)
	switch {
	case !decision.WouldAct:
		return fmt.Errorf("a safety check fails: %s", policy.FirstReason(decision.Guards))
	case decision.Remedy == state.RemedyRepoint:
		return fmt.Errorf("%s must replicate from the primary %s first", h.opts.Node, plan.Primary)
	}

	plan.By, plan.Store = original.By, original.Store
	record, err := h.Begin(ctx, plan)
	if err != nil {
		return err
	}

	h.opts.Logger.Info("started the interrupted clone again", "id", record.ID, "donor", record.Donor, "token", record.Token)
	return nil
}

// updateRetryAfterStart updates h.retry after a new rebuild, with the given plan and id, has started. h.retry is the
// automatic retry of an interrupted clone that an operator had requested. If the retry is still waiting and has the
// same purpose, the new rebuild counts as that retry. If its purpose differs, it is cancelled only if an operator
// requested the new rebuild. A retry that is no longer waiting is forgotten.
func (h *Healer) updateRetryAfterStart(started watchdog.RebuildPlan, id string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	switch {
	case h.retry.waiting() && samePurpose(h.retry.plan, started):
		h.retry.LatestID = id
		h.retry.WaitingFor = ""
		h.retry.stop()
	case !h.retry.waiting(), started.Manual:
		h.dropRetryLocked()
	}
}

// samePurpose reports whether the started rebuild makes the clone that was requested: both replace the node's data,
// both are drills (test rebuilds), or both are backups to the same destination.
func samePurpose(requested, started watchdog.RebuildPlan) bool {
	clones := started.Kind.NeedsDonor() && !started.Decision.RepairRows && !started.Decision.Flashback
	sameKind := requested.Kind == started.Kind || requested.Kind.ReplacesData() && started.Kind.ReplacesData()
	return clones && sameKind && requested.BackupTo == started.BackupTo
}

// cancelRetry cancels the scheduled retry of an interrupted rebuild, and returns that rebuild's id. It returns "" if no
// retry is waiting.
func (h *Healer) cancelRetry() string {
	h.mu.Lock()
	defer h.mu.Unlock()

	if !h.retry.waiting() {
		return ""
	}
	id := h.retry.LatestID
	h.dropRetryLocked()
	return id
}

// dropRetryLocked forgets the retry, and cancels it if it is still waiting. The caller must hold h.mu.
func (h *Healer) dropRetryLocked() {
	if h.retry.waiting() {
		h.retry.WaitingFor = ""
		h.retry.stop()
	}
	h.retry = nil
}
