package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"resilver/watchdog/sys/retry"
)

// pollInterval is how often WaitFor checks its condition.
const pollInterval = 200 * time.Millisecond

// WaitFor polls cond until it returns true or the time is up. cond also returns a short description of what it saw. The
// error of a timeout includes what was awaited and the last such description.
func WaitFor(ctx context.Context, within time.Duration, what string, cond func(context.Context) (ok bool, seen string)) error {
	return Poll(ctx, within, pollInterval, what, cond)
}

// Poll is like WaitFor, but checks the condition at the given interval. Use it for states that last only briefly.
func Poll(ctx context.Context, within, interval time.Duration, what string, cond func(context.Context) (ok bool, seen string)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, within, fmt.Errorf("timed out after %s", within))
	defer cancel()

	var lastSeen string
	for {
		ok, seen := cond(ctx)
		if ok {
			return nil
		}

		// A check that the deadline has interrupted may report only that interruption.
		if ctx.Err() != nil && lastSeen != "" && seen != lastSeen {
			seen += "; before that: " + lastSeen
		}
		lastSeen = seen

		if err := Sleep(ctx, interval); err != nil {
			return fmt.Errorf("wait for %s: %w; last seen: %s", what, err, seen)
		}
	}
}

// Sleep sleeps for d. It returns early, with an error, if ctx is cancelled.
func Sleep(ctx context.Context, d time.Duration) error { return retry.Wait(ctx, d) }

// withLock runs f while this process holds an exclusive lock on the file at path.
func withLock(ctx context.Context, path string, f func() error) (err error) {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return fmt.Errorf("open a lock: %w", err)
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := flock(ctx, file); err != nil {
		return err
	}
	return f()
}

// flock waits for an exclusive lock on an open file. Closing the file releases the lock.
func flock(ctx context.Context, file *os.File) error {
	for {
		err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return fmt.Errorf("lock %s: %w", file.Name(), err)
		}

		if err := Sleep(ctx, 100*time.Millisecond); err != nil {
			return fmt.Errorf("wait for the lock %s: %w", file.Name(), err)
		}
	}
}
