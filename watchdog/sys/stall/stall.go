// Package stall ends a wait for a process when the process stops making progress, however long its work takes.
//
// Recovery, shutdown and the preparation of a backup take time in proportion to the data, so no fixed limit suits
// them. They report no progress either, so this package reads the kernel's counters:
//
//   - Reading or writing more than a trickle is progress.
//   - Using the CPU or waiting for a disk is progress only for a limited time after the last I/O, because a
//     busy loop or a hung disk looks the same.
//
// A server that is in service also reads and writes. Stop watching it once it accepts connections.
package stall

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// minBytesPerSecond and minCPUShare are above what the background threads of an idle mysqld use.
	minBytesPerSecond = 4 << 10
	minCPUShare       = 0.03

	// busyTimeouts is the number of timeouts for which a process may be busy without I/O.
	busyTimeouts = 15
	// unmeasuredLimit replaces that limit if the kernel does not show the process's I/O.
	unmeasuredLimit = 24 * time.Hour

	// maxProcesses is the number of successive processes whose work counts. A restart has two. A server that
	// crashes again and again repeats its work each time.
	maxProcesses = 4

	maxSampleInterval = time.Second
)

// ErrStalled is in the cause of a context that [Watch] has cancelled.
var ErrStalled = errors.New("made no progress")

// Options says what to watch.
type Options struct {
	// Activity names the work in messages, such as "the shutdown of mysqld".
	Activity string
	// PID returns the process that does the work, or 0 if there is none now. Its descendants count too.
	PID func(context.Context) int
	// Timeout is how long the process may make no progress. It must be positive.
	Timeout time.Duration
}

// Process returns a function that always returns pid, for use as [Options.PID] if the process to watch is already
// known.
func Process(pid int) func(context.Context) int {
	return func(context.Context) int { return pid }
}

// Watch monitors the process that opts names, and returns a child of ctx that is cancelled with [ErrStalled] once the
// process has made no progress for opts.Timeout. It does not signal the process. Until stop is called, it also passes
// the progress to the function that [WithObserver] has stored in ctx, if any.
func Watch(ctx context.Context, opts Options) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { cancel(watch(ctx, opts)) })

	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}

// Run calls the function wait, which waits for the work of another process, and cancels it if that process stalls. opts
// identifies the process. It has stalled if it makes no progress for opts.Timeout; see [Watch]. Run returns the error
// from that call. After a stall, the error also wraps [ErrStalled].
func Run(ctx context.Context, opts Options, wait func(context.Context) error) error {
	ctx, stop := Watch(ctx, opts)
	defer stop()

	err := wait(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrStalled) && !errors.Is(err, cause) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// watch samples the I/O and CPU use of the process that opts names, and passes each status to the observer in ctx. It
// returns an error that wraps [ErrStalled] once the process has made no progress for opts.Timeout, or nil when ctx
// ends.
func watch(ctx context.Context, opts Options) error {
	observe := observerOf(ctx)
	defer observe(Status{})

	ticker := time.NewTicker(max(min(opts.Timeout/10, maxSampleInterval), time.Millisecond))
	defer ticker.Stop()

	t := newTracker(opts.Timeout, time.Now())
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}

		// Reading the state of every thread is expensive, so it is done only when a stall is near.
		checkThreads := time.Since(t.progressAt) > opts.Timeout/2
		usage := readUsage(opts.PID(ctx), checkThreads)
		now := time.Now()
		advanced := t.add(usage, now)
		observe(Status{Activity: opts.Activity, Bytes: t.totalBytes, Elapsed: now.Sub(t.started), Advanced: advanced})

		if now.Sub(t.progressAt) >= opts.Timeout {
			return fmt.Errorf("%s %w for %s", opts.Activity, ErrStalled, opts.Timeout)
		}
	}
}

// tracker decides from successive samples when a process last made progress.
type tracker struct {
	timeout    time.Duration
	started    time.Time
	progressAt time.Time
	ioAt       time.Time // the last progress that was I/O

	last       usage
	processes  int
	totalBytes int64

	// The work done since progressAt.
	bytes int64
	cpu   time.Duration
}

func newTracker(timeout time.Duration, now time.Time) *tracker {
	return &tracker{timeout: timeout, started: now, progressAt: now, ioAt: now}
}

// add records the sample u of a process's resource usage, and reports whether the process has made progress. I/O counts
// as progress once the bytes since the previous progress reach minBytesPerSecond times t.timeout. Using the CPU or
// waiting for a disk also counts, but only for a limited time (busyLimit) after the last progress by I/O. If the
// watched PID keeps changing, nothing counts as progress after maxProcesses processes.
func (t *tracker) add(u usage, now time.Time) bool {
	if u.pid == 0 {
		return false
	}

	previous := t.last
	t.last = u
	if u.pid != previous.pid {
		t.processes++
		previous = u
	}
	if t.processes > maxProcesses {
		return false
	}

	// The counters fall when a descendant exits.
	if u.hasIO && previous.hasIO {
		bytes := max(0, u.bytes-previous.bytes)
		t.bytes += bytes
		t.totalBytes += bytes
	}
	t.cpu += max(0, u.cpu-previous.cpu)

	busyLimit := busyTimeouts * t.timeout
	if !u.hasIO {
		busyLimit = max(busyLimit, unmeasuredLimit)
	}
	busy := u.waitsForDisk || t.cpu.Seconds() >= minCPUShare*t.timeout.Seconds()

	switch {
	case float64(t.bytes) >= minBytesPerSecond*t.timeout.Seconds():
		t.ioAt = now
	case !busy || now.Sub(t.ioAt) > busyLimit:
		return false
	}

	t.progressAt = now
	t.bytes = 0
	t.cpu = 0
	return true
}
