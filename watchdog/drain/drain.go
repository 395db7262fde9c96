// Package drain lets a primary tell load balancers that a switchover is coming, and wait until they have reacted.
//
// Load balancers take part through the /primary health check (package web), and the switchover waits for them
// (package role). Health checks are unauthenticated, so a caller can only make a switchover wait until its timeout.
// Nothing is stored: a sidecar that restarts has withdrawn its announcement.
package drain

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Kind says how a load balancer takes a server out of service.
type Kind int

const (
	// TransactionAware balancers, such as ProxySQL, hold back new transactions as soon as the drain is announced. They
	// are done when their running transactions have finished.
	TransactionAware Kind = iota
	// ConnectionBased balancers, such as HAProxy, can only close their connections, and do so when the health check
	// fails. They are done when they have marked the server as down.
	ConnectionBased
)

// Balancer identifies a load balancer that takes part in drains.
type Balancer struct {
	Kind Kind
	Name string
}

const (
	// forgetAfter is how long after its last health check a balancer is still waited for.
	forgetAfter = 2 * time.Second
	// maxBalancers bounds the memory that callers can use. Further ones are told of a drain, but not waited for.
	maxBalancers = 4096
)

type report struct {
	at   time.Time
	done bool
}

// Coordinator tracks the load balancers of one node. The zero value is ready for use.
type Coordinator struct {
	announced atomic.Bool

	mu       sync.Mutex
	reports  map[Balancer]report
	prunedAt time.Time
}

// Announce sets the flag that says that this node is about to give up the primary role. Load balancers see it in the
// response to their next health check.
func (c *Coordinator) Announce() { c.announced.Store(true) }

// Withdraw undoes [Coordinator.Announce], so that load balancers are no longer told of a coming switchover. Call it
// whether or not the switchover took place.
func (c *Coordinator) Withdraw() { c.announced.Store(false) }

// Announced reports whether load balancers are being told that this node is about to give up the primary role.
func (c *Coordinator) Announced() bool { return c.announced.Load() }

// Report records a health check from a load balancer. done means that the balancer no longer sends traffic to this
// server. A new balancer is ignored if maxBalancers are already known.
func (c *Coordinator) Report(balancer Balancer, done bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	if now.Sub(c.prunedAt) > forgetAfter {
		maps.DeleteFunc(c.reports, func(_ Balancer, r report) bool { return now.Sub(r.at) > forgetAfter })
		c.prunedAt = now
	}
	if c.reports == nil {
		c.reports = map[Balancer]report{}
	}
	if _, known := c.reports[balancer]; known || len(c.reports) < maxBalancers {
		c.reports[balancer] = report{at: now, done: done}
	}
}

// pollInterval is short, because the clients of the balancers that are done are already waiting.
const pollInterval = 2 * time.Millisecond

// Await waits until every load balancer of this kind has reported, after this call began, that it no longer sends
// traffic to this server. It does not wait for one that has stopped making health checks. If ctx ends first, it returns
// the names of the balancers that it was still waiting for.
func (c *Coordinator) Await(ctx context.Context, kind Kind) (late []string) {
	since := time.Now()
	for {
		if late = c.stillSending(kind, since); len(late) == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return late
		case <-time.After(pollInterval):
		}
	}
}

// stillSending returns the sorted names of the load balancers of this kind that may still send traffic to this server.
// A balancer is left out if its last health check said that it has stopped, and was made no earlier than the given
// time. It is also left out if it no longer makes health checks.
func (c *Coordinator) stillSending(kind Kind, since time.Time) (names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for balancer, r := range c.reports {
		done := r.done && !r.at.Before(since)
		if balancer.Kind == kind && !done && time.Since(r.at) <= forgetAfter {
			names = append(names, balancer.Name)
		}
	}
	slices.Sort(names)
	return names
}
