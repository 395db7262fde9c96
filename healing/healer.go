package healing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/healing/rebuild"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Healer runs the rebuilds of this node, one at a time.
type Healer struct {
	*Current

	logins  preflight.LoginLimiter
	opts    rebuild.Options
	checker *preflight.Checker

	// pendingMu serializes operations on the pending clone, so that one caller cannot release the
	// lease that another has just acquired for it.
	pendingMu sync.Mutex

	mu               sync.Mutex
	last             model.Record
	pendingID        string        // the rebuild whose clone is waiting to be swapped in, from copy.json
	replicatingSince time.Time     // when replication recovered without that clone; zero if it has not
	healthy          healthyPeriod // for PruneNewest
	retry            *pendingRetry // nil unless the last manual clone was interrupted

	retryScheduled chan struct{} // wakes RunRetries
	jobEnded       chan struct{} // wakes Housekeep
	jobs           sync.WaitGroup
	lifetime       context.Context // cancelled by stop when the sidecar shuts down
	stop           context.CancelCauseFunc
}

// New validates the options and returns an idle Healer, which keeps current up to date.
func New(opts rebuild.Options, current *Current) (*Healer, error) {
	if err := validateOptions(&opts); err != nil {
		return nil, err
	}

	if opts.Failpoint == nil {
		opts.Failpoint = func(string) {}
	}
	if opts.UseAllCores == nil {
		opts.UseAllCores = func() func() { return func() {} }
	}
	if opts.OnStep == nil {
		opts.OnStep = func(state.Step, time.Duration) {}
	}
	if opts.OnBytesCopied == nil {
		opts.OnBytesCopied = func(int64) {}
	}
	if opts.OnFinished == nil {
		opts.OnFinished = func(model.Record) {}
	}

	h := &Healer{
		Current:        current,
		retryScheduled: make(chan struct{}, 1),
		opts:           opts,
		checker:        &preflight.Checker{Options: opts.Options},
		jobEnded:       make(chan struct{}, 1),
	}
	if opts.Healthy != nil {
		h.checker.NewestExpires = h.newestExpires
	}
	h.lifetime, h.stop = context.WithCancelCause(context.Background())
	return h, nil
}

func validateOptions(opts *rebuild.Options) error {
	switch {
	case opts.Node == "", opts.StateDir == "", opts.Socket == "":
		return errors.New("healer: node, state directory and socket are needed")
	case opts.Leases == nil, opts.Peers == nil, opts.Cluster == nil, opts.Replication == nil,
		opts.Server == nil, opts.Machine == nil, opts.LastSeenReader == nil, opts.Connect == nil,
		opts.OwnAccountNames == nil, opts.Service == nil, opts.Tunnel == nil, opts.Backup == nil:
		return errors.New("healer: a required dependency is missing")
	case len(opts.Methods) == 0:
		return errors.New("healer: no clone method is configured")
	case opts.StallTimeout <= 0, opts.LeaseTTL <= 0, opts.Checksums == nil:
		return errors.New("healer: StallTimeout, LeaseTTL and Checksums are required")
	case opts.Policy == nil, opts.MinFree == nil, opts.KeepFree == nil, opts.Logger == nil:
		return errors.New("healer: Policy, MinFree, KeepFree and Logger are needed")
	}
	return nil
}

// currentOptions returns a copy of the options for a rebuild that starts now. The Refresh hook, if set, applies the
// current configuration to the copy.
func (h *Healer) currentOptions() *rebuild.Options {
	opts := h.opts
	if opts.Refresh != nil {
		opts.Refresh(&opts)
	}
	return &opts
}

// Begin acquires the cluster's rebuild lease and starts a rebuild in the background. If the plan names a finished clone
// that is waiting to be swapped in, Begin starts that swap instead. It returns as soon as the lease is granted.
func (h *Healer) Begin(ctx context.Context, plan watchdog.RebuildPlan) (model.Record, error) {
	if id := plan.Decision.PendingCopyID; id != "" {
		return h.startPending(id, func(r *rebuild.Rebuild) error { return r.BeginSwap(ctx, plan.RebuildRequest) })
	}

	if plan.Kind.ChangesServer() {
		h.YieldUpload(ctx, h.opts.Node+" is being rebuilt")
	}
	r, err := rebuild.New(h.currentOptions(), h.checker, plan)
	if err != nil {
		return model.Record{}, err
	}
	return h.start(r, func(r *rebuild.Rebuild) error {
		// An automatic retry may have been cancelled before r was registered. Only ctx shows that.
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := r.AcquireLease(ctx); err != nil {
			return err
		}
		h.updateRetryAfterStart(plan, r.ID())
		return nil
	})
}

// start registers r as the running rebuild, calls prepare, and then runs r in the background. It returns r's history
// record so far. If r cannot be registered or prepare fails, r does not run.
func (h *Healer) start(r *rebuild.Rebuild, prepare func(*rebuild.Rebuild) error) (model.Record, error) {
	// Claim first, so that prepare never reads the journal of a rebuild that is still running.
	if err := h.claim(r); err != nil {
		return model.Record{}, err
	}
	if err := prepare(r); err != nil {
		h.unclaim(r)
		return model.Record{}, err
	}

	record := r.CurrentRecord()
	h.runInBackground(r)
	return record, nil
}

// Resume continues, in the background, a rebuild that the previous sidecar process left unfinished. If there is none,
// but a finished clone is waiting to be swapped in, Resume remembers that clone. It does nothing if there is neither.
func (h *Healer) Resume() error {
	interrupted, err := rebuild.LoadInterrupted(h.currentOptions(), h.checker)
	if err != nil {
		return err
	}
	if interrupted != nil {
		_, err = h.start(interrupted, func(*rebuild.Rebuild) error { return nil })
		return err
	}

	pending, err := rebuild.LoadPending(h.currentOptions(), h.checker)
	if err != nil {
		// Not fatal: the live data does not depend on the clone.
		h.opts.Logger.Warn("cannot use the pending clone; the next rebuild will move it aside", "error", err)
		return nil
	}
	if pending != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.pendingID = pending.ID()
	}
	return nil
}

// claim registers r as the running rebuild. It refuses if the sidecar is stopping, if another rebuild is running, or if
// the clone of another rebuild is waiting to be swapped in.
func (h *Healer) claim(r *rebuild.Rebuild) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.lifetime.Err() != nil {
		return rebuild.ErrStopping
	}
	if h.running.Load() != nil {
		reason := fmt.Sprintf("rebuild %s of %s is in progress", h.running.Load().CurrentRecord().ID, h.opts.Node)
		return &model.Refusal{Guard: "lease", Reason: reason}
	}
	if h.pendingID != "" && h.pendingID != r.ID() {
		reason := fmt.Sprintf("the clone from rebuild %s is waiting to be swapped in on %s: %s",
			h.pendingID, h.opts.Node, policy.PendingCopyHint)
		return &model.Refusal{Guard: "lease", Reason: reason}
	}

	r.BindContext(h.lifetime)
	h.running.Store(r)
	return nil
}

// runInBackground runs r, which claim has registered, in a goroutine and records its result. If r's clone was
// interrupted, it may schedule a retry.
func (h *Healer) runInBackground(r *rebuild.Rebuild) {
	h.jobs.Go(func() {
		defer h.unclaim(r)

		if !r.Run() {
			return // the next sidecar process resumes it from the journal
		}
		record := r.Record()

		h.mu.Lock()
		h.last = record
		h.replicatingSince = time.Time{}
		h.pendingID = ""
		if record.CopyPending {
			h.pendingID = record.ID
		}
		if plan, interrupted := r.Interrupted(); interrupted {
			h.scheduleRetryLocked(plan, record)
		}
		h.mu.Unlock()

		if !record.CopyPending {
			h.opts.OnFinished(record)
		}
	})
}

// unclaim removes r's registration as the running rebuild, and wakes Housekeep to prune old datadirs. Unless r was a
// drill (test rebuild), it also resets the time for which the node counts as healthy.
func (h *Healer) unclaim(r *rebuild.Rebuild) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.running.Load() == r {
		h.running.Store(nil)
	}
	if record := r.CurrentRecord(); record.Kind().ChangesServer() {
		h.healthy = healthyPeriod{} // PruneNewest must wait for another full day of good health
	}

	select {
	case h.jobEnded <- struct{}{}:
	default:
	}
}

// GatherFacts collects the information about this node and the cluster that the safety checks of a rebuild evaluate.
func (h *Healer) GatherFacts(ctx context.Context, view state.View, request policy.RebuildRequest) policy.Facts {
	return h.checker.GatherFacts(ctx, view, request)
}

// FindErrant returns the transactions that this replica has and its primary lacks. lastResult is what the previous call
// returned. See [preflight.Checker.FindErrant].
func (h *Healer) FindErrant(
	ctx context.Context, view state.View, lastResult model.ErrantTransactions,
) (model.ErrantTransactions, error) {
	return h.checker.FindErrant(ctx, view, lastResult)
}

// Wiped returns when, and by which rebuild and operator, this node's data was deleted (--wipe-first). It returns nil if
// the node has data.
func (h *Healer) Wiped() *model.Wiped { return h.opts.Wiped() }

// LeftOfflineBy returns the id of the failed rebuild that left the server on datadir dir offline to
// clients, or "" if there is none.
func (h *Healer) LeftOfflineBy(dir string) string { return h.opts.LeftOfflineBy(dir) }

// Cancel cancels the running rebuild, unless that is past its point of no return. It also discards a clone that is
// waiting to be swapped in, and a scheduled retry of an interrupted clone. It returns the rebuild's id, or "" and no
// error if there is nothing to cancel. If --wipe-first has already deleted the node's data, Cancel still cancels, but
// returns an error that says so.
func (h *Healer) Cancel(operator string) (string, error) {
	retryID := h.cancelRetry()
	id, err := h.cancelRebuild(operator)
	if err == nil {
		id = cmp.Or(id, h.cancelRetry(), retryID) // a rebuild that was just ending may have scheduled one meanwhile
	}
	if err == nil && id != "" && h.Wiped() != nil {
		err = rebuild.CancelledAfterWipe(h.opts.Node)
	}
	return id, err
}

// cancelRebuild cancels the running rebuild or, if there is none, discards the clone that is waiting to be swapped in.
// It returns the rebuild's id, or "" if there is neither.
func (h *Healer) cancelRebuild(operator string) (string, error) {
	h.mu.Lock()
	running := h.running.Load()
	pendingID := h.pendingID
	h.mu.Unlock()

	if running != nil {
		return running.CurrentRecord().ID, running.Cancel(operator)
	}
	if pendingID == "" {
		return "", nil
	}

	_, err := h.startPending(pendingID, func(r *rebuild.Rebuild) error { return r.Abandon(nil, operator) })
	return pendingID, err
}

// Last returns the record of the last rebuild that this sidecar process ran.
func (h *Healer) Last() model.Record {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.last
}

// StopIfIdle prevents further rebuilds and returns true if no rebuild is running. Otherwise it changes nothing and
// returns false.
func (h *Healer) StopIfIdle() bool {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.running.Load() != nil {
		return false
	}
	h.stop(rebuild.ErrStopping)
	return true
}

// Close interrupts the running rebuild and waits for it to return. An unfinished clone is discarded
// and the lease released. A swap that has begun continues until it has to wait, as in the verify step;
// the next process resumes it from the journal.
//
// requested is true if the sidecar was asked to shut down, and false if it exits because of a failure.
func (h *Healer) Close(requested bool) {
	cause := rebuild.ErrStopping
	if requested {
		cause = rebuild.ErrShutdownRequested
	}
	h.stop(cause)
	h.jobs.Wait()
}

// RepeatedLoginCheck returns a function that tests whether this node could log in to another node to replicate from it.
// The function is safe to call periodically: it does not keep repeating a login that breaks off, which could block the host.
func (h *Healer) RepeatedLoginCheck() preflight.LoginCheck {
	return h.logins.LimitedCheck(&h.opts.Options)
}

// ManualLoginCheck returns a function that tests whether this node could log in to another node to replicate from it.
// The function always attempts the login, even if that broke off before, so it is only for an operator's requests.
func (h *Healer) ManualLoginCheck() preflight.LoginCheck {
	return h.logins.UnlimitedCheck(&h.opts.Options)
}
