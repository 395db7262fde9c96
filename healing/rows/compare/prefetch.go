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

// nextResponse returns the prefetched response, or else sends the request. It leaves the primary idle for at least a third
// of the time, or a fifth with Options.Prefetch.
func (c *Comparison) nextResponse(ctx context.Context, ranges []model.TableRange) primaryResponse {
	if response := c.prefetched; response != nil {
		c.prefetched = nil
		return *response
	}
	if err := retry.Wait(ctx, time.Until(c.nextRequestAt)); err != nil {
		return primaryResponse{err: err}
	}
	sums, err := c.query(ctx, model.ChecksumRequest{Ranges: ranges, Hash: model.HashCRC, MaxAgeSeconds: c.maxAge().Seconds(),
		MaxSeconds: c.window.span().Seconds(), MaxRows: c.window.rows(), AllowLaterPosition: c.opts.AllowAhead})
	if sums.Seconds == 0 { // an older release does not report it
		sums.Seconds = c.lastResponseTime.Seconds()
	}
	rest := c.lastResponseTime / 2
	if c.opts.Prefetch {
		rest /= 2
	}
	c.nextRequestAt = time.Now().Add(rest)
	return primaryResponse{sums, err, c.window.step}
}

// maxAge is how old the checksums may be that the primary has computed for another replica.
func (c *Comparison) maxAge() time.Duration {
	if c.opts.Since.IsZero() {
		return 0
	}
	return min(time.Since(c.opts.Since), c.window.maxAge())
}

// prefetch sends the next request in the background if Options.Prefetch is set. The returned function waits for the
// response, and keeps it or cancels the request.
func (c *Comparison) prefetch(ctx context.Context, left []model.TableRange) (finish func(keep bool)) {
	if !c.opts.Prefetch || len(left) == 0 {
		return func(bool) {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan primaryResponse, 1)
	go func() { done <- c.nextResponse(ctx, left) }()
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

// remainingRanges are the walks that are left after an answer. The first goes on behind its own chunks:
// those of the walks before it may be of the same table.
func remainingRanges(walks []model.TableRange, batch *model.Checksums) []model.TableRange {
	left := slices.Clone(walks[batch.RangesDone:])
	for _, chunk := range batch.Chunks {
		if len(left) > 0 && !left[0].Random && left[0].TableName == chunk.TableName && slices.Equal(left[0].After, chunk.After) {
			left[0].After = chunk.Upto
		}
	}
	return left
}
