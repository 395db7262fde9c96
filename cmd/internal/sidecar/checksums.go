package sidecar

import (
	"context"
	"errors"
	"time"

	"resilver/healing/clone/donor"
	"resilver/watchdog/model"
)

// errComparing means that an earlier question for checksums is still answered.
var errComparing = errors.New("an earlier checksum request is still running")

// comparingFor is how long a question waits for an earlier one.
const comparingFor = 10 * time.Second

// peerChecksums reads this node's tables for a member, one question at a time. Who holds the
// lease says so, and is refused once he does no more. The sidecar's account may lack the
// right to.
func (s *Sidecar) peerChecksums(ctx context.Context, caller string, order model.ChecksumRequest) (model.Checksums, error) {
	asked := time.Now()
	if order.Token != 0 {
		if err := donor.AwaitToken(ctx, func() error { return s.leases.CheckHolder(order.ClusterID, order.Token, caller) }); err != nil {
			return model.Checksums{}, err
		}
	}
	select {
	case s.comparing <- struct{}{}:
		defer func() { <-s.comparing }()
	case <-ctx.Done():
		return model.Checksums{}, context.Cause(ctx)
	case <-time.After(comparingFor):
		return model.Checksums{}, errComparing
	}
	if order.ListTables {
		tables, out, err := s.server.ComparableTables(ctx)
		return model.Checksums{Tables: tables, Skipped: out}, err
	}
	now := s.lastObservation()
	if sums, there := s.answers.find(order, asked); there && (!order.RequirePrimary || now.Writable()) {
		return sums, nil
	}
	began := time.Now()
	sums, err := s.server.Checksums(ctx, order)
	if err == nil {
		s.answers.put(order, began, sums)
	}
	return sums, err
}
