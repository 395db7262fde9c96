package service

import (
	"context"
	"time"

	"resilver/watchdog/sys/stall"
)

// ShutdownStallTimeout is how long the live mysqld's shutdown may make no progress. It is generous, because a
// shutdown also waits idly for clients, replicas and a switchover, but below the default lease.critical_max.
const ShutdownStallTimeout = 10 * time.Minute

// watchShutdown calls wait with a context that ends if p makes no progress for timeout. Flushing a large buffer pool
// may take much longer than that.
func watchShutdown(ctx context.Context, p *Process, timeout time.Duration, wait func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, maxWaitTimeout)
	defer cancel()

	return stall.Run(ctx, stall.Options{Activity: "shutdown", PID: stall.Process(p.PID), Timeout: timeout}, wait)
}
