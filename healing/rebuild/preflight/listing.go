package preflight

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// listingWait is how long `resilver plan` waits for a query that reads every table's definition.
	listingWait = time.Second
	// listingTimeout bounds such a query when it continues in the background.
	listingTimeout = 2 * time.Minute
	// listingCostFactor is how many times its own duration a slow query waits before it runs again.
	listingCostFactor = 20
)

// errStillListing means that a listing has no result yet.
var errStillListing = errors.New("the tables are still being listed")

// listing runs a query that takes longer with more tables, for callers that must not wait for it.
type listing struct {
	mu      sync.Mutex
	running chan struct{} // closed when the current query ends; nil if none is running
	began   time.Time     // of the current or last query
	key     string        // what the result is valid for
	names   []string
	err     error
	ended   time.Time
	took    time.Duration
}

// recentResult runs query in the background, and waits at most listingWait for its result. If the query takes longer,
// it returns the previous result for the same key, or errStillListing if there is none. A query that is known to be
// slow is not waited for, and is repeated only after a pause.
func (l *listing) recentResult(ctx context.Context, key string, query func(context.Context) ([]string, error)) ([]string, error) {
	l.mu.Lock()
	slow := l.key == key && l.err == nil && l.took > listingWait
	if l.running == nil && (!slow || time.Since(l.ended) > listingCostFactor*l.took) {
		l.running, l.began = make(chan struct{}), time.Now()
		go l.run(context.WithoutCancel(ctx), key, query)
	}
	running, wait := l.running, listingWait-time.Since(l.began)
	l.mu.Unlock()

	if !slow {
		select {
		case <-running:
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended.IsZero() || l.key != key {
		return nil, errStillListing
	}
	return l.names, l.err
}

// run executes the query, stores its result, and wakes the callers that wait for it.
func (l *listing) run(ctx context.Context, key string, query func(context.Context) ([]string, error)) {
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	names, err := query(ctx)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.key, l.names, l.err = key, names, err
	l.ended, l.took = time.Now(), time.Since(l.began)
	close(l.running)
	l.running = nil
}
