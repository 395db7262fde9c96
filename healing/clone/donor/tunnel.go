package donor

import (
	"context"
	"fmt"
	"net"
	"sync"

	"golang.org/x/time/rate"

	"resilver/healing/clone/transfer"
)

// Tunnel accepts a recipient's request for a tunnel to the local mysqld. It checks that the recipient holds the rebuild
// lease, and connects to mysqld. The caller must call the returned function with the recipient's connection. That
// function copies data between the two connections until both are done, and then closes them. If the recipient loses
// the lease, the function aborts with the error from opts.CheckToken.
func (d *Donor) Tunnel(ctx context.Context, lease Lease) (func(context.Context, net.Conn) error, error) {
	gate, err := d.admit(ctx, lease)
	if err != nil {
		return nil, err
	}
	mysqld, err := d.opts.Server.Dial(ctx)
	if err != nil {
		return nil, fmt.Errorf("connect to mysqld for the clone tunnel: %w", err)
	}

	return func(ctx context.Context, conn net.Conn) error {
		ctx, cancel := context.WithCancelCause(ctx)
		var watcher sync.WaitGroup
		defer watcher.Wait()
		defer cancel(nil)
		watcher.Go(func() { gate.watch(ctx, cancel) })

		flow := transfer.Flow{Throttle: gate.pace, OnBytes: d.opts.OnBytesSent, MaxWriteSize: chunkSizeFor(d.opts.Limit)}
		return transfer.Proxy(ctx, mysqld, conn, flow)
	}, nil
}

// chunkSizeFor returns the maximum size of one write: a tenth of a second's worth at the rate limit, but at least 4
// KiB. It returns 0 if there is no limit. Small writes keep the pauses between them far below the 30 s after which
// CLONE considers a connection dead.
func chunkSizeFor(limiter *rate.Limiter) int {
	if limiter == nil || limiter.Limit() == rate.Inf {
		return 0
	}
	return int(max(4<<10, limiter.Limit()/10))
}
