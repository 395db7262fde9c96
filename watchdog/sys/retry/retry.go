package retry

import (
	"context"
	"time"

	"golang.org/x/sys/unix"
)

// Wait sleeps for d. If ctx is cancelled first, it returns the cause.
func Wait(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// UntilNextTick returns the time until the clock reaches the next multiple of interval. Loops that use it wake up
// together, which matters because wake-ups are most of an idle sidecar's CPU time.
func UntilNextTick(interval time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(interval).Add(interval).Sub(now)
}

// Until calls try at least once, and then at every interval until try reports done, the timeout has passed, or ctx is
// cancelled. It returns the error of the last call of try, which may be nil even after a timeout or cancellation.
func Until(ctx context.Context, timeout, interval time.Duration, try func() (done bool, err error)) error {
	deadline := time.Now().Add(timeout)
	for {
		done, err := try()
		if done || time.Now().After(deadline) || Wait(ctx, interval) != nil {
			return err
		}
	}
}

// SinceBoot returns the time since the host booted. Leases are timed with this clock because, unlike Go's monotonic
// clock, it keeps running while the machine is suspended, and is the same in all processes.
func SinceBoot() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		// This cannot fail since Linux 2.6.39. A time far in the future makes every lease look expired.
		return 1 << 62
	}
	return time.Duration(ts.Nano())
}
