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

const (
	// tokenCheckInterval is how often the token is checked during a transfer.
	tokenCheckInterval = 5 * time.Second
	// unknownTokenTimeout is how long a request waits for the local Raft state to catch up with its token.
	unknownTokenTimeout      = 10 * time.Second
	unknownTokenPollInterval = 50 * time.Millisecond
)

// AwaitToken calls check, which tests that a recipient's token belongs to the current rebuild lease, and returns its
// result. It retries for up to 10 s while this node's Raft state has not caught up with the token.
func AwaitToken(ctx context.Context, check func() error) error {
	return awaitKnownToken(ctx, unknownTokenTimeout, check)
}

// awaitKnownToken calls check, which validates the token of a rebuild lease, and returns its result. It retries for up
// to limit while check returns [model.ErrTokenAhead], which means that this node's Raft state does not have the token
// yet.
func awaitKnownToken(ctx context.Context, limit time.Duration, check func() error) error {
	deadline := time.Now().Add(limit)
	for {
		err := check()
		if err == nil || !errors.Is(err, model.ErrTokenAhead) || time.Now().After(deadline) {
			return err
		}
		if retry.Wait(ctx, unknownTokenPollInterval) != nil {
			return errors.Join(err, ctx.Err())
		}
	}
}

// streamGate lets a stream flow only while its token is known to be valid, and no faster than the limit.
//
// A donor that has lost contact with the Raft leader cannot tell whether the lease still exists. It then sends
// nothing, but keeps the stream for up to maxPause, so that a network partition does not waste the clone.
type streamGate struct {
	check         func() error
	limit         *rate.Limiter // may be nil
	checkInterval time.Duration
	maxPause      time.Duration

	mu          sync.Mutex
	lastValidAt time.Time // when the token was last found valid; zero after a check that failed
}

// watch periodically checks that the recipient still holds the rebuild lease, even if the stream is idle. It calls
// abort once the stream must not continue.
func (g *streamGate) watch(ctx context.Context, abort context.CancelCauseFunc) {
	for retry.Wait(ctx, g.checkInterval) == nil {
		if err := g.awaitValid(ctx, 0); err != nil {
			abort(err)
			return
		}
	}
}

// pace blocks until n bytes may be sent to the recipient. The rate limit must allow them, and the recipient must still
// hold the rebuild lease. The lease is checked again if the last check is older than checkInterval. So a sidecar that
// was frozen does not rely on an old check.
func (g *streamGate) pace(ctx context.Context, n int) error {
	for g.limit != nil && n > 0 {
		part := min(n, max(1, g.limit.Burst()))
		if err := g.limit.WaitN(ctx, part); err != nil {
			return fmt.Errorf("wait for the rate limit: %w", err)
		}
		n -= part
	}
	return g.awaitValid(ctx, g.checkInterval)
}

// awaitValid returns nil if the recipient's token shows that it holds the rebuild lease. It skips the check if the last
// successful one is younger than maxAge. It retries for up to maxPause while this node's Raft state has not caught up
// with the token.
func (g *streamGate) awaitValid(ctx context.Context, maxAge time.Duration) error {
	return awaitKnownToken(ctx, g.maxPause, func() error { return g.verify(maxAge) })
}

// verify checks that the recipient's token still belongs to the current rebuild lease. It skips the check if the last
// successful one is younger than maxAge.
func (g *streamGate) verify(maxAge time.Duration) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if maxAge > 0 && elapsedSince(g.lastValidAt) < maxAge {
		return nil
	}

	now := time.Now()
	if err := g.check(); err != nil {
		g.lastValidAt = time.Time{}
		return err
	}
	g.lastValidAt = now
	return nil
}

// elapsedSince returns the time since t by the monotonic clock or the wall clock, whichever is longer. The monotonic
// clock stops while a machine is suspended, and the wall clock can be set back.
func elapsedSince(t time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(t), now.Round(0).Sub(t.Round(0)))
}
