package compare

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// primaryResponse is the outcome of a request to the primary.
type primaryResponse struct {
	sums model.Checksums
	err  error
	step int // of the window that was requested
}

// nextResponse returns the primary's checksums for the next part of ranges. It uses the prefetched response if there is
// one, and otherwise sends a request. It pauses between requests, so that the primary is idle for at least a third of
// the time, or a fifth with Options.Prefetch.
func (c *Comparison) nextResponse(ctx context.Context, ranges []model.TableRange) primaryResponse {
	if response := c.prefetched; response != nil {
		c.prefetched = nil
		return *response
	}
	if err := retry.Wait(ctx, time.Until(c.nextRequestAt)); err != nil {
		return primaryResponse{err: err}
	}

	sums, err := c.query(ctx, model.ChecksumRequest{
		Ranges:             ranges,
		Hash:               model.HashCRC,
		MaxAgeSeconds:      c.maxAge().Seconds(),
		MaxSeconds:         c.window.snapshotDuration().Seconds(),
		MaxRows:            c.window.maxChunkRows(),
		AllowLaterPosition: c.opts.AllowAhead,
	})

	pause := c.lastResponseTime / 2
	if c.opts.Prefetch {
		pause /= 2
	}
	c.nextRequestAt = time.Now().Add(pause)
	return primaryResponse{sums, err, c.window.step}
}

// maxAge returns the age up to which this comparison accepts checksums that the primary has already computed for
// another replica. It is 0 if the primary must compute new ones.
func (c *Comparison) maxAge() time.Duration {
	if c.opts.Since.IsZero() {
		return 0
	}
	return min(time.Since(c.opts.Since), c.window.maxAge())
}

// prefetch requests the primary's checksums for ranges in the background, if Options.Prefetch is set. The caller must
// call finish. finish(true) waits for the response and stores it for the next call of nextResponse. finish(false)
// cancels the request.
func (c *Comparison) prefetch(ctx context.Context, ranges []model.TableRange) (finish func(keep bool)) {
	if !c.opts.Prefetch || len(ranges) == 0 {
		return func(bool) {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan primaryResponse, 1)
	go func() { done <- c.nextResponse(ctx, ranges) }()
	return func(keep bool) {
		if !keep {
			cancel()
		}
		defer cancel()
		if response := <-done; keep {
			c.prefetched = &response
		}
	}
}

// remainingRanges returns the key ranges that are left to compare after batch, the primary's response to a request for
// ranges. The first of them may be partly done. Its start is then moved past each chunk that begins exactly at that
// start. Other chunks of the same table are ignored, because they may belong to finished ranges.
func remainingRanges(ranges []model.TableRange, batch *model.Checksums) []model.TableRange {
	remaining := slices.Clone(ranges[batch.RangesDone:])
	if len(remaining) == 0 || remaining[0].Random {
		return remaining
	}

	first := &remaining[0]
	for _, chunk := range batch.Chunks {
		if first.TableName == chunk.TableName && slices.Equal(first.After, chunk.After) {
			first.After = chunk.Upto
		}
	}
	return remaining
}
