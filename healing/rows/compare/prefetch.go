package compare

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// primaryResponse is what the primary has said to a question.
type primaryResponse struct {
	sums model.Checksums
	err  error
}

// answer is the one that was asked for ahead, or else a new one.
func (c *Comparison) answer(ctx context.Context, walks []model.TableRange) (model.Checksums, error) {
	if early := c.early; early != nil {
		c.early = nil
		return early.sums, early.err
	}
	if err := retry.Wait(ctx, time.Until(c.next)); err != nil {
		return model.Checksums{}, err
	}
	sums, err := c.ask(ctx, model.ChecksumRequest{Ranges: walks, Hash: model.HashCRC, MaxAgeSeconds: c.age(), MaxSeconds: c.span, AllowLaterPosition: c.o.AllowAhead})
	if sums.Seconds == 0 { // an older release does not say
		sums.Seconds = c.took.Seconds()
	}
	rest := c.took / 2
	if c.o.Prefetch {
		rest /= 2
	}
	c.next = time.Now().Add(rest)
	return sums, err
}

// askAhead has the primary read what comes next, where somebody waits for the end, and nobody
// writes: else it would be old by then. The function returned waits for that; good says that
// this server has read its own rows.
func (c *Comparison) askAhead(ctx context.Context, left []model.TableRange) (wait func(good bool)) {
	if !c.o.Prefetch || c.written || len(left) == 0 {
		return func(bool) {}
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan primaryResponse, 1)
	go func() {
		sums, err := c.answer(ctx, left)
		done <- primaryResponse{sums, err}
	}()
	return func(good bool) {
		if !good {
			cancel()
		}
		defer cancel()
		if a := <-done; good {
			c.early = &a
		}
	}
}

// beyond are the walks that are left after an answer. The first goes on behind its own chunks:
// those of the walks before it may be of the same table.
func beyond(walks []model.TableRange, batch *model.Checksums) []model.TableRange {
	left := slices.Clone(walks[batch.RangesDone:])
	for _, chunk := range batch.Chunks {
		if len(left) > 0 && !left[0].Random && left[0].TableName == chunk.TableName && slices.Equal(left[0].After, chunk.After) {
			left[0].After = chunk.Upto
		}
	}
	return left
}
