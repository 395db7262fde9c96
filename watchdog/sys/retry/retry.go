package retry

import (
	"context"
	"time"

	"golang.org/x/sys/unix"
)

// Wait waits, and fails with the cause where ctx ends before.
func Wait(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

// UntilNextTick is how long it is until the clock shows a multiple of pace: loops that go by it wake
// the process together, and to be woken is most of what an idle one costs.
func UntilNextTick(pace time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(pace).Add(pace).Sub(now)
}

// Until tries at its pace until a try is the last, or for as long as patience
// and ctx last, once at least; the error is that of the last try.
func Until(ctx context.Context, patience, pace time.Duration, try func() (last bool, err error)) error {
	deadline := time.Now().Add(patience)
	for {
		last, err := try()
		if last || time.Now().After(deadline) || Wait(ctx, pace) != nil {
			return err
		}
	}
}

// SinceBoot is a clock for leases: it also runs while the machine sleeps, which Go's own monotonic
// clock does not, and is the same in all processes.
func SinceBoot() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		// Not on any Linux since 2.6.39. Far in the future: no lease is held.
		return 1 << 62
	}
	return time.Duration(ts.Nano())
}
