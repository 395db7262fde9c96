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

// query sends a checksum request to the primary, and retries until Options.Timeout unless the error is permanent. If
// the primary times out while it reads a chunk, the retry asks for smaller chunks. Other errors do not change the chunk
// size.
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

// tightest returns the lowest of the limits. A limit of 0 means no limit, so the result is 0 only if all of them are.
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

// relaxRowLimit allows larger chunks again after timeouts on the primary have reduced their size. The limit is lifted
// at once if the batch finishes a range, because the slow table is then done. It is raised by one step if the batch has
// many chunks, because the slowness may have been temporary.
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

// throttle waits while any replica lags by more than Options.MaxLag, and fails if that lasts longer than
// Options.Timeout. If Options.AllowAhead is false, as it is when a clone is compared, a replica counts only if its lag
// has grown since the comparison began.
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
