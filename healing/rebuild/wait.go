package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

const (
	serverPollInterval   = 200 * time.Millisecond // between attempts to reach mysqld
	shutdownPollInterval = time.Second            // between checks for a host shutdown
	managerTimeout       = 10 * time.Second       // for one status request to the service manager
	observeTimeout       = 5 * time.Second        // before an unresponsive mysqld counts as unreachable
)

// errTimedOut means that a step exceeded its deadline.
var errTimedOut = errors.New("timed out after")

// limitStep returns a context that is cancelled when step s times out. If the configuration key rebuild.deadlines sets
// a limit for the step, that limit counts from the step's start. Otherwise the limit is s.deadline, and counts from the
// step's last progress. If neither is set, the step has no limit.
func (r *Rebuild) limitStep(ctx context.Context, s step) (_ context.Context, stop func()) {
	if limit := r.opts.Deadlines[s.name]; limit > 0 {
		cause := fmt.Errorf("%w %s (rebuild.deadlines.%s)", errTimedOut, limit, s.name)
		return r.deadline.start(stall.WithObserver(ctx, r.setActivity), limit, cause)
	}
	if s.deadline == 0 {
		return stall.WithObserver(ctx, r.setActivity), func() {}
	}
	return r.limitWithoutProgress(ctx, s.deadline)
}

// limitWithoutProgress returns a context that is cancelled when no progress has been reported for the longer of limit
// and r.opts.StallTimeout.
func (r *Rebuild) limitWithoutProgress(ctx context.Context, limit time.Duration) (_ context.Context, stop func()) {
	limit = max(limit, r.opts.StallTimeout)
	ctx = stall.WithObserver(ctx, func(status stall.Status) {
		r.setActivity(status)
		if status.Advanced {
			r.deadline.reset(limit)
		}
	})
	return r.deadline.start(ctx, limit, fmt.Errorf("%w %s", errTimedOut, limit))
}

// pausableDeadline is a step's deadline. It is paused during work that has its own rule for giving up.
type pausableDeadline struct {
	mu           sync.Mutex
	timer        *time.Timer // nil if the step has no deadline
	runningSince time.Time
	remaining    time.Duration // as of runningSince
	pauses       int           // calls to pause without a matching resume
}

// start begins a countdown of the given limit, and returns a context that is cancelled when the countdown ends. Paused
// time does not count. The parameter cause becomes the context's cause.
func (d *pausableDeadline) start(ctx context.Context, limit time.Duration, cause error) (_ context.Context, stop func()) {
	d.mu.Lock()
	defer d.mu.Unlock()

	ctx, cancel := context.WithCancelCause(ctx)
	d.runningSince = time.Now()
	d.remaining = limit
	d.timer = time.AfterFunc(limit, func() { cancel(cause) })

	return ctx, func() {
		d.mu.Lock()
		defer d.mu.Unlock()

		d.timer.Stop()
		d.timer = nil
		cancel(nil)
	}
}

// reset restarts the countdown from the given duration. A paused countdown stays paused.
func (d *pausableDeadline) reset(limit time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.remaining = limit
	d.restartTimer()
}

// pause stops the countdown until the matching call to resume. Pauses may be nested.
func (d *pausableDeadline) pause() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.pauses++
	if d.pauses > 1 || d.timer == nil {
		return
	}
	d.timer.Stop()
	d.remaining -= time.Since(d.runningSince)
}

// resume undoes one call to pause. If no other pause remains, the countdown continues with the remaining time.
func (d *pausableDeadline) resume() {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.pauses--
	d.restartTimer()
}

// restartTimer restarts the timer with the remaining time, unless it is paused. The caller holds the mutex.
func (d *pausableDeadline) restartTimer() {
	if d.pauses > 0 || d.timer == nil {
		return
	}
	d.runningSince = time.Now()
	d.timer.Reset(max(d.remaining, 0))
}

// startupWatch ends a wait for the live mysqld if its startup stalls.
type startupWatch struct {
	managerPID atomic.Int64
	answered   atomic.Bool
}

// update stores mysqld's process id from the service manager's status. It also stores whether mysqld has answered,
// according to the probe result obs. A refusal by mysqld, such as a denied login, counts as an answer, because it shows
// that the startup is over.
func (w *startupWatch) update(status service.Status, obs state.Observation) {
	refusals := []state.ProbeFailure{state.FailureDenied, state.FailureFull, state.FailureUnsupported}
	w.managerPID.Store(int64(status.PID))
	w.answered.Store(obs.Reachable || slices.Contains(refusals, obs.Failure))
}

// watchStartup returns a context that is cancelled if mysqld's startup makes no progress for r.opts.StallTimeout, or
// for the start step's configured deadline if that is longer. The caller must pass each service status and probe result
// to the returned startupWatch.
func (r *Rebuild) watchStartup(ctx context.Context) (_ context.Context, _ *startupWatch, stop func()) {
	w := &startupWatch{}
	home := r.journal.Swap().DataHomeDir()
	pid := func(context.Context) int {
		if w.answered.Load() {
			return 0 // whatever mysqld does now is not its startup
		}
		return cmp.Or(int(w.managerPID.Load()), service.LockHolder(home))
	}

	timeout := max(r.opts.StallTimeout, r.opts.Deadlines[state.StepStart])
	ctx, stop = stall.Watch(ctx, stall.Options{Activity: "startup and recovery", PID: pid, Timeout: timeout})
	return ctx, w, stop
}

// retryWhileUnavailable calls attemptFunc, and calls it again for as long as it fails because mysqld is slow or down.
// It gives up after the timeout. One statement that times out must neither waste the clone nor leave the new server
// offline.
func (r *Rebuild) retryWhileUnavailable(ctx context.Context, timeout time.Duration, attemptFunc func() error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := attemptFunc()
		if !isUnavailable(err) || time.Now().After(deadline) {
			return err
		}
		if cause := r.sleep(ctx, serverPollInterval); cause != nil {
			return fmt.Errorf("%w: %w", cause, err)
		}
	}
}

// isUnavailable reports whether err means that mysqld is down, or that a statement timed out.
func isUnavailable(err error) bool {
	return errors.Is(err, mysql.ErrStatementTimeout) || errors.Is(err, mysql.ErrDown)
}

// observeUntilReachable probes mysqld until it responds or the timeout passes, and returns the last observation. A
// single failed probe thus does not make the server count as down.
func (r *Rebuild) observeUntilReachable(ctx context.Context, timeout time.Duration) (obs state.Observation) {
	_ = retry.Until(ctx, timeout, serverPollInterval, func() (bool, error) {
		obs = r.opts.Server.Observe(ctx)
		return obs.Reachable, nil
	})
	return obs
}

// sleep waits for d. If ctx ends or the sidecar is asked to exit first, it returns the cause.
func (r *Rebuild) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-r.processCtx.Done():
		return context.Cause(r.processCtx)
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// untilHostShutdown returns a context for work that must continue after the sidecar is asked to exit, because the
// replica is down. The context ends only if the whole host shuts down. mysqld cannot be started during a shutdown, and
// that failure must not be blamed on the clone. The rebuild resumes from the journal after the reboot.
func (r *Rebuild) untilHostShutdown() (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(r.processCtx))
	var watcher sync.WaitGroup
	watcher.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-r.processCtx.Done():
		}
		for !r.hostShuttingDown() {
			if retry.Wait(ctx, shutdownPollInterval) != nil {
				return
			}
		}
		cancel(ErrStopping)
	})
	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}

// hostShuttingDown asks the service manager whether the host is shutting down. Not every manager can tell.
func (r *Rebuild) hostShuttingDown() bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.processCtx), managerTimeout)
	defer cancel()

	_, err := r.opts.Service.Status(ctx)
	if errors.Is(err, service.ErrHostShuttingDown) {
		return true
	}
	// If the manager is gone while the sidecar is exiting too, both are going down with the host.
	return err != nil && r.processCtx.Err() != nil
}
