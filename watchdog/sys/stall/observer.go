package stall

import (
	"context"
	"fmt"
	"time"

	"resilver/config/size"
)

// Status describes watched work. It is zero when the watch has ended.
type Status struct {
	Activity string
	Bytes    int64 // read and written since the watch began; 0 if unknown
	Elapsed  time.Duration
	Advanced bool // there was progress since the previous status
}

// String returns a text such as "the shutdown of mysqld (2m5s, 1.5 GiB of I/O)".
func (s Status) String() string {
	elapsed := s.Elapsed.Round(time.Second)
	if s.Bytes == 0 {
		return fmt.Sprintf("%s (%s)", s.Activity, elapsed)
	}
	return fmt.Sprintf("%s (%s, %s of I/O)", s.Activity, elapsed, size.Text(s.Bytes))
}

type observerKey struct{}

// WithObserver returns a context under which every [Watch] calls observe about once a second, from another
// goroutine. A caller thus learns of the progress of processes that lower layers start.
func WithObserver(ctx context.Context, observe func(Status)) context.Context {
	return context.WithValue(ctx, observerKey{}, observe)
}

// Report passes a progress status to the function that [WithObserver] has stored in ctx, if there is one. Use it for
// work that this process does itself. [Watch] reports the progress of other processes.
func Report(ctx context.Context, status Status) {
	observerOf(ctx)(status)
}

// observerOf returns the function that [WithObserver] has stored in ctx, or one that does nothing.
func observerOf(ctx context.Context) func(Status) {
	if observe, ok := ctx.Value(observerKey{}).(func(Status)); ok {
		return observe
	}
	return func(Status) {}
}
