package compare

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// chunkRowLimits are successive limits on the rows of a chunk, for tables that are slow to read. 0 is no limit.
var chunkRowLimits = []int{0, 1000, 100, 10, 1}

// chunksToRelaxLimit is the number of chunks in one response which shows that larger chunks would also be read in time.
const chunksToRelaxLimit = 20

// query sends a request to the primary, and retries until Options.Timeout. After a chunk timeout, and no other error,
// it asks for smaller chunks.
func (c *Comparison) query(ctx context.Context, request model.ChecksumRequest) (model.Checksums, error) {
	deadline := time.Now().Add(c.opts.Timeout)
	requestedRows := request.MaxRows
	for {
		request.MaxRows = tightest(requestedRows, chunkRowLimits[c.timeouts], c.maxRows)
		began := time.Now()
		response, err := c.opts.QueryPrimary(ctx, request)
		c.lastResponseTime = time.Since(began)
		if err == nil || isPermanent(err) || time.Now().After(deadline) {
			return response, err
		}

		c.opts.Logger.Debug("checksum request failed", "error", err, "rows", request.MaxRows)
		if errors.Is(err, model.ErrChunkTimeout) && len(request.Ranges) > 0 && !request.Ranges[0].SingleChunk {
			c.timeouts = min(c.timeouts+1, len(chunkRowLimits)-1)
		}
		if err := retry.Wait(ctx, time.Second); err != nil {
			return response, err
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

// isPermanent reports whether repeating the request would give the same error.
func isPermanent(err error) bool {
	return errors.Is(err, model.ErrTokenStale) || errors.Is(err, model.ErrChunkTooLarge) ||
		errors.Is(err, model.ErrPrimaryKeyChanged) || errors.Is(err, model.ErrRowsNotRepairable) ||
		errors.Is(err, model.ErrNotPrimary)
}

// relaxRowLimit returns to larger chunks after timeouts: at once when the slow table is finished, and step by step
// within it, because the slowness may have been temporary.
func (c *Comparison) relaxRowLimit(batch model.Checksums) {
	switch {
	case batch.RangesDone > 0:
		c.timeouts = 0
	case len(batch.Chunks) >= chunksToRelaxLimit:
		c.timeouts = max(c.timeouts-1, 0)
	}
}

// BlockedError means that a comparison cannot continue for a reason that is unrelated to its table.
type BlockedError struct{ error }

// Unwrap returns the cause.
func (e *BlockedError) Unwrap() error { return e.error }

// throttle waits while a replica lags by more than Options.MaxLag. When a clone is compared, only lag that has grown
// since the comparison began counts.
func (c *Comparison) throttle(ctx context.Context) error {
	began := time.Now()
	logged := false
	for {
		reason := ""
		for name, lag := range c.opts.Lags() {
			if lag > c.opts.MaxLag.Seconds() && (c.opts.AllowAhead || lag > c.initialLag[name]) {
				reason = fmt.Sprintf("%s is %.0f s behind", name, lag)
			}
		}
		if reason == "" {
			return nil
		}
		if time.Since(began) > c.opts.Timeout {
			return &InconclusiveError{&BlockedError{fmt.Errorf("%s, for %s", reason, c.opts.Timeout)}}
		}

		if !logged {
			c.opts.Logger.Info("scan paused", "reason", reason)
			logged = true
		}
		if err := retry.Wait(ctx, time.Second); err != nil {
			return err
		}
	}
}
