package compare

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// ErrRebuilt means that the server's data are about to be others.
var ErrRebuilt = errors.New("the node is being rebuilt")

// LiveReplica is a replica that is compared while it serves, and its applier runs.
type LiveReplica struct {
	Server interface {
		Observe(ctx context.Context) state.Observation
		GTIDSubtract(ctx context.Context, a, b string) (string, error)
	}
	Idle         func() bool // it is not being rebuilt
	StallTimeout func() time.Duration
}

// WaitForPosition waits until the replica has applied what the primary had. It may have applied more:
// a range that is written to just then differs, and is asked for again.
func (l LiveReplica) WaitForPosition(ctx context.Context, position string) error {
	stall := l.StallTimeout()
	for began := time.Now(); ; {
		obs := l.Server.Observe(ctx)
		if obs.Reachable {
			left, err := l.Server.GTIDSubtract(ctx, position, obs.Executed)
			if err != nil || left == "" {
				return err
			}
		}
		switch {
		case !l.Idle():
			return &BlockedError{ErrRebuilt}
		case time.Since(began) > stall:
			return &BlockedError{fmt.Errorf("the replica did not catch up with the primary within %s", stall)}
		}
		if err := retry.Wait(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}
