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

// chunkRowLimits are successive limits on the rows of a chunk, for tables that are slow to read. 0 is no limit.
var chunkRowLimits = []int{0, 1000, 100, 10, 1}

// chunksToRelaxLimit is how many chunks along one table a batch has, in seconds, where the
// next larger ones are read in time as well.
const chunksToRelaxLimit = 20

// query asks the primary until it answers. What it cannot read in time it is
// asked for in smaller chunks; any other error says nothing about them.
func (c *Comparison) query(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error) {
	deadline := time.Now().Add(c.opts.Timeout)
	for wanted := order.MaxRows; ; {
		order.MaxRows = tightest(wanted, chunkRowLimits[c.timeouts], c.maxRows)
		began := time.Now()
		out, err := c.opts.QueryPrimary(ctx, order)
		c.lastResponseTime = time.Since(began)
		if err == nil || isPermanent(err) || time.Now().After(deadline) {
			return out, err
		}
		c.opts.Logger.Debug("checksum request failed", "error", err, "rows", order.MaxRows)
		if errors.Is(err, model.ErrChunkTimeout) && len(order.Ranges) > 0 && !order.Ranges[0].SingleChunk {
			c.timeouts = min(c.timeouts+1, len(chunkRowLimits)-1)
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

// isPermanent says that the same question gets the same answer.
func isPermanent(err error) bool {
	return slices.ContainsFunc([]error{model.ErrTokenStale, model.ErrChunkTooLarge, model.ErrPrimaryKeyChanged, model.ErrRowsNotRepairable, model.ErrNotPrimary},
		func(is error) bool { return errors.Is(err, is) })
}

// relaxRowLimit goes back to larger chunks: at once where the table that was slow is
// through, and along it bit by bit, since it may have been a slow spell only.
func (c *Comparison) relaxRowLimit(batch model.Checksums) {
	switch {
	case batch.RangesDone > 0:
		c.timeouts = 0
	case len(batch.Chunks) >= chunksToRelaxLimit:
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
		for name, behind := range c.opts.Lags() {
			if behind > c.opts.MaxLag.Seconds() && (c.opts.AllowAhead || behind > c.initialLag[name]) {
				who = fmt.Sprintf("%s is %.0f s behind", name, behind)
			}
		}
		switch {
		case who == "":
			return nil
		case time.Since(began) > c.opts.Timeout:
			return &InconclusiveError{&BlockedError{fmt.Errorf("%s, for %s", who, c.opts.Timeout)}}
		case !said:
			c.opts.Logger.Info("scan paused", "reason", who)
			said = true
		}
		if err := retry.Wait(ctx, time.Second); err != nil {
			return err
		}
	}
}
