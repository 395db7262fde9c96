package sidecar

import (
	"context"
	"time"

	"resilver/healing/topology/losscount"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// buildLossCounter builds the component that counts what a failover has left behind on this node.
func (s *Sidecar) buildLossCounter() error {
	s.lossCounter = &losscount.Counter{
		Node:          s.cfg.Node.Name,
		Server:        s.server,
		Raft:          s.raft,
		Crashes:       s.crashes,
		LeaseHolder:   s.leaseHolder,
		SkippedAcks:   s.skippedAcks,
		FailoverAfter: func() time.Duration { return s.currentConfig().Policy.FailoverAfter },
		Files:         s.files,
		Logger:        s.opts.Logger,
	}
	return nil
}

// AckDataLoss records in Raft that the operator has taken note of every failover that lost data, or may have. It
// returns the failovers that were not acknowledged before.
func (s *member) AckDataLoss(ctx context.Context, by string) (admin.AckDataLossResponse, error) {
	var answer admin.AckDataLossResponse
	for _, change := range s.raft.State().Failovers {
		if !change.Failover.NeedsAck() {
			continue
		}
		if err := s.raft.AckDataLoss(ctx, change, by); err != nil {
			return answer, err
		}

		record := model.FailoverRecord(change)
		record.Failover.AckedBy = by
		answer.Failovers = append(answer.Failovers, record)
	}
	return answer, nil
}
