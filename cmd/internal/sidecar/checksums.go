package sidecar

import (
	"context"
	"errors"
	"time"

	"resilver/healing/clone/donor"
	"resilver/watchdog/model"
)

// errLaneBusy means that an earlier checksum request did not finish within laneTimeout.
var errLaneBusy = errors.New("an earlier checksum request is still running")

const laneTimeout = 10 * time.Second

// checksumLanes let a server answer one routine and one urgent checksum request at a time. More would load it, and
// take the sessions that the probe and fencing need.
type checksumLanes struct{ routine, urgent chan struct{} }

func newChecksumLanes() checksumLanes {
	return checksumLanes{routine: make(chan struct{}, 1), urgent: make(chan struct{}, 1)}
}

// enter waits for the request's turn.
func (l checksumLanes) enter(ctx context.Context, request model.ChecksumRequest) (leave func(), err error) {
	lane := l.routine
	if request.Urgent || request.Token != 0 {
		lane = l.urgent
	}
	select {
	case lane <- struct{}{}:
		return func() { <-lane }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-time.After(laneTimeout):
		return nil, errLaneBusy
	}
}

// handleChecksums reads this node's tables for a peer. A request with a lease token is refused once the token is stale.
func (s *Sidecar) handleChecksums(ctx context.Context, caller string, order model.ChecksumRequest) (model.Checksums, error) {
	asked := time.Now()
	if order.Token != 0 {
		if err := donor.AwaitToken(ctx, func() error { return s.raft.CheckHolder(order.ClusterID, order.Token, caller) }); err != nil {
			return model.Checksums{}, err
		}
	}
	if sums, ok := s.cachedChecksums(order, asked); ok {
		return sums, nil
	}

	leave, err := s.checksumLanes.enter(ctx, order)
	if err != nil {
		return model.Checksums{}, err
	}
	defer leave()
	if order.ListTables {
		tables, skipped, err := s.server.ComparableTables(ctx)
		return model.Checksums{Tables: tables, Skipped: skipped}, err
	}
	if sums, ok := s.cachedChecksums(order, asked); ok { // read by the request that this one waited for
		return sums, nil
	}

	began := time.Now()
	sums, err := s.server.Checksums(ctx, order)
	if err == nil {
		s.checksumCache.put(order, began, sums)
	}
	return sums, err
}

// cachedChecksums answers a request with checksums that were computed for another replica, if it allows that.
func (s *Sidecar) cachedChecksums(request model.ChecksumRequest, asked time.Time) (model.Checksums, bool) {
	sums, ok := s.checksumCache.find(request, asked)
	if now := s.lastObservation(); !ok || request.RequirePrimary && !now.Writable() {
		return model.Checksums{}, false
	}
	return sums, true
}
