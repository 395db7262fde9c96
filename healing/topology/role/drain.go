package role

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/drain"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// This file spares clients errors in a switchover. Nothing in it is needed for safety, so a switchover continues if
// clients or load balancers are too slow.

const (
	// transactionPollInterval is just above the 100 ms for which the server caches its list of transactions.
	transactionPollInterval = 110 * time.Millisecond
	// markDownTimeout is how long load balancers get to notice that the health check fails. HAProxy needs about 300 ms,
	// and several times that on an overloaded host.
	markDownTimeout = 2 * time.Second
	// recheckLagAfter is the length of a drain after which the candidate may have fallen behind again.
	recheckLagAfter = time.Second
)

// drainBeforeSwitchover waits up to timeout for the running transactions on this primary to finish. If that takes
// recheckLagAfter or longer, it then waits for the candidate, the future primary, to catch up again. It fails only if
// the candidate does not catch up, for example because one of the transactions was large.
func (r *Reconciler) drainBeforeSwitchover(ctx context.Context, candidate string, timeout time.Duration) error {
	if timeout == 0 {
		return nil
	}

	began := time.Now()
	r.drainTransactions(ctx, timeout)
	r.opts.Failpoint("switch-drained")
	if time.Since(began) < recheckLagAfter {
		return nil
	}
	return r.catchUp(ctx, candidate)
}

// drainTransactions waits, while the server is still writable, until the transaction-aware load balancers hold back new
// transactions, and then until the running transactions have finished. After timeout it logs a warning and returns.
func (r *Reconciler) drainTransactions(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if late := r.opts.Drain.Await(ctx, drain.TransactionAware); len(late) > 0 {
		r.opts.Logger.Warn("load balancers were not drained within policy.drain_timeout; their clients may get errors",
			"balancers", late[:min(len(late), maxLoggedNames)])
		return
	}

	unfinished, err := r.awaitRunningTransactions(ctx, timeout)
	if err != nil {
		r.opts.Logger.Warn("cannot wait for running transactions", "error", err)
	} else if unfinished > 0 {
		r.opts.Logger.Warn("transactions did not finish within policy.drain_timeout; the switchover continues", "count", unfinished)
	}
}

const maxLoggedNames = 10

// awaitRunningTransactions waits until the client transactions that are open now have finished, or until ctx ends. It
// returns how many are still open. It ignores later transactions, because a busy server always has some. The parameter
// timeout does not limit the wait. It only serves to skip long readers: a transaction that has written nothing is
// ignored if it has already run for more than timeout plus a second.
func (r *Reconciler) awaitRunningTransactions(ctx context.Context, timeout time.Duration) (unfinished int, err error) {
	awaited, err := r.opts.Server.ClientTransactions(ctx)
	if err != nil {
		return 0, err
	}
	// A backup, a report or a forgotten session would delay every switchover, and would not finish in time anyway.
	awaited = slices.DeleteFunc(awaited, func(t model.Transaction) bool {
		return !t.HasWritten && t.Age > timeout+time.Second
	})

	for len(awaited) > 0 && retry.Wait(ctx, transactionPollInterval) == nil {
		open, err := r.opts.Server.ClientTransactions(ctx)
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return 0, err
		}
		awaited = slices.DeleteFunc(awaited, func(t model.Transaction) bool {
			return !slices.ContainsFunc(open, t.ContinuesAs)
		})
	}
	return len(awaited), nil
}

// awaitMarkedDown waits briefly until the connection-based load balancers have marked this server as down and closed
// their connections. The caller must already have made the health check fail. Without the wait, clients would reconnect
// to this server, and be disconnected a second time.
func (r *Reconciler) awaitMarkedDown(ctx context.Context, drainTimeout time.Duration) {
	if drainTimeout == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(drainTimeout, markDownTimeout))
	defer cancel()

	if late := r.opts.Drain.Await(ctx, drain.ConnectionBased); len(late) > 0 {
		r.opts.Logger.Warn("load balancers still send clients to this node; they may get error 1290",
			"balancers", late[:min(len(late), maxLoggedNames)])
	}
}
