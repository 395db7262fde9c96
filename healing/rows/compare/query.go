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

// fewerRows are successive limits on the rows of a chunk, for tables that are slow to read. 0 is no limit.
var fewerRows = []int{0, 1000, 100, 10, 1}

// growAt is how many chunks along one table a batch has, in seconds, where the
// next larger ones are read in time as well.
const growAt = 20

// ask asks the primary until it answers. What it cannot read in time it is
// asked for in smaller chunks; any other error says nothing about them.
func (c *Comparison) ask(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error) {
	deadline := time.Now().Add(c.o.Timeout)
	for wanted := order.MaxRows; ; {
		order.MaxRows = tightest(wanted, fewerRows[c.timeouts], c.maxRows)
		began := time.Now()
		out, err := c.o.QueryPrimary(ctx, order)
		c.took = time.Since(began)
		if err == nil || final(err) || time.Now().After(deadline) {
			return out, err
		}
		c.o.Logger.Debug("checksum request failed", "error", err, "rows", order.MaxRows)
		if errors.Is(err, model.ErrChunkTimeout) && len(order.Ranges) > 0 && !order.Ranges[0].SingleChunk {
			c.timeouts = min(c.timeouts+1, len(fewerRows)-1)
		}
		if err := retry.Wait(ctx, time.Second); err != nil {
			return out, err
		}
	}
}

// tightest returns the lowest of limits for which 0 means none.
func tightest(limits ...int) (lowest int) {
	for _, limit := range limits {
		if limit > 0 && (lowest == 0 || limit < lowest) {
			lowest = limit
		}
	}
	return lowest
}

// final says that the same question gets the same answer.
func final(err error) bool {
	return slices.ContainsFunc([]error{model.ErrTokenStale, model.ErrChunkTooLarge, model.ErrPrimaryKeyChanged, model.ErrRowsNotRepairable, model.ErrNotPrimary},
		func(is error) bool { return errors.Is(err, is) })
}

// grow goes back to larger chunks: at once where the table that was slow is
// through, and along it bit by bit, since it may have been a slow spell only.
func (c *Comparison) grow(batch model.Checksums) {
	switch {
	case batch.RangesDone > 0:
		c.timeouts = 0
	case len(batch.Chunks) >= growAt:
		c.timeouts = max(c.timeouts-1, 0)
	}
}

// BlockedError is why a comparison does not go on, and has nothing to do with its table.
type BlockedError struct{ error }

// Unwrap is the reason.
func (e *BlockedError) Unwrap() error { return e.error }

// throttle waits while a replica is further behind than it may be; for a copy only where that
// was less when the comparison began.
func (c *Comparison) throttle(ctx context.Context) error {
	began, said := time.Now(), false
	for {
		who := ""
		for name, behind := range c.o.Lags() {
			if behind > c.o.MaxLag.Seconds() && (c.o.AllowAhead || behind > c.lag[name]) {
				who = fmt.Sprintf("%s is %.0f s behind", name, behind)
			}
		}
		switch {
		case who == "":
			return nil
		case time.Since(began) > c.o.Timeout:
			return &InconclusiveError{&BlockedError{fmt.Errorf("%s, for %s", who, c.o.Timeout)}}
		case !said:
			c.o.Logger.Info("scan paused", "reason", who)
			said = true
		}
		if err := retry.Wait(ctx, time.Second); err != nil {
			return err
		}
	}
}
