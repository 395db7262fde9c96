package donor

import (
	"context"
	"fmt"
	"net"
	"sync"

	"golang.org/x/time/rate"

	"resilver/healing/clone/transfer"
)

// Tunnel checks the token and dials mysqld. The function that it returns must
// be called: it joins a connection to mysqld until both ended, and closes both.
// It ends at once, with Check's error, when the token is no longer in force.
func (d *Donor) Tunnel(ctx context.Context, l Lease) (func(context.Context, net.Conn) error, error) {
	fence, err := d.admit(ctx, l)
	if err != nil {
		return nil, err
	}
	mysqld, err := d.opts.Server.Dial(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect to mysqld for the clone tunnel: %w", err)
	}
	return func(ctx context.Context, conn net.Conn) error {
		ctx, cancel := context.WithCancelCause(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer cancel(nil)
		wg.Go(func() { fence.watch(ctx, cancel) })
		return transfer.Proxy(ctx, mysqld, conn, transfer.Flow{Throttle: fence.pace, OnBytes: d.opts.OnBytesSent, Chunk: chunkSizeFor(d.opts.Limit)})
	}, nil
}

// chunkSizeFor keeps the silence between two writes far below the 30 s after which
// CLONE takes a line for dead.
func chunkSizeFor(l *rate.Limiter) int {
	if l == nil || l.Limit() == rate.Inf {
		return 0
	}
	return int(max(4<<10, l.Limit()/10))
}
