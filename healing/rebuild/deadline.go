package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// clock is a step's deadline, which may stand still for a while: for what ends
// by a rule of progress of its own.
type clock struct {
	timer  *time.Timer // nil: the step has no deadline
	since  time.Time
	left   time.Duration // when it began to run last
	paused int           // by so many
}

// errOverdue is the end of a step whose clock has run out.
var errOverdue = errors.New("not done within")

// start returns a context that ends when the clock has run for so long.
func (c *clock) start(ctx context.Context, limit time.Duration) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	c.since, c.left = time.Now(), limit
	c.timer = time.AfterFunc(limit, func() { cancel(fmt.Errorf("%w %s", errOverdue, limit)) })
	return ctx, func() { c.timer.Stop(); c.timer = nil; cancel(nil) }
}

func (c *clock) pause() {
	if c.paused++; c.paused > 1 || c.timer == nil {
		return
	}
	c.timer.Stop()
	c.left -= time.Since(c.since)
}

// resume lets it run for what was left, once all have resumed it.
func (c *clock) resume() {
	if c.paused--; c.paused > 0 || c.timer == nil {
		return
	}
	c.since = time.Now()
	c.timer.Reset(max(c.left, 0))
}
