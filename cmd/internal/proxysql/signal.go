package proxysql

import (
	"context"
	"time"
)

// signal wakes one loop early. Signals that arrive while the loop is busy are merged into one.
type signal chan struct{}

func newSignal() signal { return make(signal, 1) }

// send wakes the loop that waits on s. It never blocks.
func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

// wait returns after a signal, after the timeout, or when ctx ends.
func (s signal) wait(ctx context.Context, timeout time.Duration) {
	select {
	case <-s:
	case <-time.After(timeout):
	case <-ctx.Done():
	}
}
