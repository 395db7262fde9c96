package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// fewer are bounds on the rows of a chunk, for tables whose rows take long; 0:
// as many as the primary sees fit.
var fewer = []int{0, 1000, 100, 10, 1}

// growAt is how many chunks along one table a batch has, in seconds, where the
// next larger ones are read in time as well.
const growAt = 20

// ask asks the primary until it answers. What it cannot read in time it is
// asked for in smaller chunks; any other error says nothing about them.
func (c *Comparison) ask(ctx context.Context, order model.ChecksumOrder) (model.Checksums, error) {
	deadline := time.Now().Add(c.o.Patience)
	for {
		order.Rows = fewer[c.small]
		if c.most > 0 && (order.Rows == 0 || c.most < order.Rows) {
			order.Rows = c.most
		}
		began := time.Now()
		out, err := c.o.Ask(ctx, order)
		c.took = time.Since(began)
		if err == nil || final(err) || time.Now().After(deadline) {
			return out, err
		}
		c.o.Logger.Debug("checksum request failed", "error", err, "rows", order.Rows)
		if errors.Is(err, model.ErrTooSlow) && len(order.Walks) > 0 && !order.Walks[0].Single {
			c.small = min(c.small+1, len(fewer)-1)
		}
		if err := retry.Wait(ctx, time.Second); err != nil {
			return out, err
		}
	}
}

// final says that the same question gets the same answer.
func final(err error) bool {
	return slices.ContainsFunc([]error{model.ErrTokenStale, model.ErrTooLarge, model.ErrOtherKey, model.ErrNoRows, model.ErrNotPrimary},
		func(is error) bool { return errors.Is(err, is) })
}

// grow goes back to larger chunks: at once where the table that was slow is
// through, and along it bit by bit, since it may have been a slow spell only.
func (c *Comparison) grow(batch model.Checksums) {
	switch {
	case batch.Ended > 0:
		c.small = 0
	case len(batch.Chunks) >= growAt:
		c.small = max(c.small-1, 0)
	}
}

// HeldUpError is why a comparison does not go on, and has nothing to do with its table.
type HeldUpError struct{ error }

// Unwrap is the reason.
func (e *HeldUpError) Unwrap() error { return e.error }

// throttle waits while a replica is further behind than it may be; for a copy only where that
// was less when the comparison began.
func (c *Comparison) throttle(ctx context.Context) error {
	began, said := time.Now(), false
	for {
		who := ""
		for name, behind := range c.o.Lags() {
			if behind > c.o.MaxLag.Seconds() && (c.o.Later || behind > c.lag[name]) {
				who = fmt.Sprintf("%s is %.0f s behind", name, behind)
			}
		}
		switch {
		case who == "":
			return nil
		case time.Since(began) > c.o.Patience:
			return &UntoldError{&HeldUpError{fmt.Errorf("%s, for %s", who, c.o.Patience)}}
		case !said:
			c.o.Logger.Info("scan paused", "reason", who)
			said = true
		}
		if err := retry.Wait(ctx, time.Second); err != nil {
			return err
		}
	}
}
