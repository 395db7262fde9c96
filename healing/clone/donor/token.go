package donor

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// How often the token is checked while bytes flow, how long a donor waits for
// a token that its raft has not applied, and how often it looks meanwhile.
const (
	checkEvery = 5 * time.Second
	aheadWait  = 10 * time.Second
	aheadEvery = 50 * time.Millisecond
)

// AwaitToken returns check's error, which says whether a lease's token is the
// one in force. It waits up to 10 s for a token that this node has not heard of.
func AwaitToken(ctx context.Context, check func() error) error {
	deadline := time.Now().Add(aheadWait)
	for {
		err := check()
		if err == nil || !errors.Is(err, model.ErrTokenAhead) || time.Now().After(deadline) {
			return err
		}
		if retry.Wait(ctx, aheadEvery) != nil {
			return errors.Join(err, ctx.Err())
		}
	}
}

// streamGate lets a stream flow for as long as its token is the one in force, and
// no faster than the limit.
type streamGate struct {
	check func() error
	limit *rate.Limiter // nil: none
	every time.Duration

	mu      sync.Mutex
	checked time.Time // when the token was last found good
}

// watch checks the token of a stream that may be idle, and ends the stream with
// the reason once it is no longer the one in force.
func (f *streamGate) watch(ctx context.Context, end context.CancelCauseFunc) {
	tick := time.NewTicker(f.every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if err := f.verify(0); err != nil {
				end(err)
				return
			}
		}
	}
}

// pace holds a write of n bytes back to the limit, and then has the token
// checked where that is overdue: a process that was frozen sends nothing on an
// old answer.
func (f *streamGate) pace(ctx context.Context, n int) error {
	for f.limit != nil && n > 0 {
		part := min(n, max(1, f.limit.Burst()))
		if err := f.limit.WaitN(ctx, part); err != nil {
			return fmt.Errorf("wait for the rate limit: %w", err)
		}
		n -= part
	}
	return f.verify(f.every)
}

// verify checks the token unless it was found good within age.
func (f *streamGate) verify(age time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if age > 0 && since(f.checked) < age {
		return nil
	}
	now := time.Now()
	if err := f.check(); err != nil {
		return err
	}
	f.checked = now
	return nil
}

// since is the time gone by since t, by whichever of the two clocks says more:
// the monotonic clock stands still while a machine is suspended, and the wall
// clock can be set back.
func since(t time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(t), now.Round(0).Sub(t.Round(0)))
}
