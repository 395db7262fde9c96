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

// WaitFor polls cond until it holds. seen is what cond saw, in a few words;
// the error of a wait that ended without success names it and what was
// waited for.
func WaitFor(ctx context.Context, within time.Duration, what string, cond func(context.Context) (ok bool, seen string)) error {
	return Poll(ctx, within, pollInterval, what, cond)
}

// Poll is WaitFor for what is over in a moment: it looks as often as every says.
func Poll(ctx context.Context, within, every time.Duration, what string, cond func(context.Context) (ok bool, seen string)) error {
	ctx, cancel := context.WithTimeoutCause(ctx, within, fmt.Errorf("timed out after %s", within))
	defer cancel()
	for {
		ok, seen := cond(ctx)
		if ok {
			return nil
		}
		if err := Pause(ctx, every); err != nil {
			return fmt.Errorf("wait for %s: %w; last seen: %s", what, err, seen)
		}
	}
}

// Pause waits, but not longer than the context lives.
func Pause(ctx context.Context, d time.Duration) error { return retry.Wait(ctx, d) }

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

// flock waits for the lock on an open file; closing the file gives it back.
func flock(ctx context.Context, file *os.File) error {
	for {
		err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			if err != nil {
				return fmt.Errorf("lock %s: %w", file.Name(), err)
			}
			return nil
		}
		if err := Pause(ctx, 100*time.Millisecond); err != nil {
			return fmt.Errorf("wait for the lock %s: %w", file.Name(), err)
		}
	}
}
