package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/retry"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// insist tries again what fails only because the live server was slow, or away
// for a moment: one statement that did not end in time must not cost the copy,
// nor leave the new server closed.
func (r *Rebuild) insist(ctx context.Context, patience time.Duration, try func() error) error {
	deadline := time.Now().Add(patience)
	for {
		err := try()
		if !errors.Is(err, replica.ErrHung) && !errors.Is(err, replica.ErrDown) || time.Now().After(deadline) {
			return err
		}
		if end := r.pause(ctx, bootPause); end != nil {
			return fmt.Errorf("%w: %w", end, err)
		}
	}
}

// observe looks at the live server, again for a while where it does not
// answer: one hiccup is not a change.
func (r *Rebuild) observe(ctx context.Context, patience time.Duration) (obs state.Observation) {
	_ = retry.Until(ctx, patience, bootPause, func() (bool, error) {
		obs = r.o.Server.Observe(ctx)
		return obs.Reachable, nil
	})
	return obs
}

// pause waits in what ends with ctx and with the process.
func (r *Rebuild) pause(ctx context.Context, d time.Duration) error {
	select {
	case <-r.life.Done():
		return context.Cause(r.life)
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
