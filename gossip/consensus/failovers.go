package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// maxFailovers bounds how many failovers are remembered.
const maxFailovers = 16

// addFailover records a finished failover. A loss that nobody has acknowledged is forgotten last.
func (s *clusterState) addFailover(done state.RoleChange) {
	kept := slices.Clone(s.Failovers)
	if len(kept) >= maxFailovers {
		forget := len(kept) - 1
		for i, old := range kept {
			if !old.Failover.NeedsAck() {
				forget = i
			}
		}
		kept = slices.Delete(kept, forget, forget+1)
	}
	s.Failovers = slices.Insert(kept, 0, done)
}

// keepUnfinishedLoss records a failover that an operator or a second failover replaces after it has
// chosen the new primary. What it left behind is lost all the same, unless the old primary is chosen.
func (s *clusterState) keepUnfinishedLoss(was, next *state.PrimaryRecord) {
	promoting := was.Stage() == state.StagePromoting && was.LastFailover() != nil && was.RoleChange.AbortReason == ""
	if !promoting || !was.LastFailover().NeedsAck() {
		return
	}
	continues := next.RoleChange != nil && next.RoleChange.StartEpoch == was.RoleChange.StartEpoch
	if continues || next.Node == was.RoleChange.From {
		return
	}

	unfinished := *was.RoleChange
	unfinished.Position, unfinished.Events = "", nil
	unfinished.Failover = new(*unfinished.Failover)
	unfinished.Failover.WritableAt = s.stamp()
	s.addFailover(unfinished)
}

// findFailover finds a finished failover by Switch.StartEpoch; nil if it is not remembered.
func (s *clusterState) findFailover(begun uint64) *state.RoleChange {
	for i := range s.Failovers {
		if s.Failovers[i].StartEpoch == begun {
			return &s.Failovers[i]
		}
	}
	return nil
}

// countLoss records the former primary's count. A loss that has grown must be acknowledged again.
func (s *clusterState) countLoss(_ uint64, c command) commandResult {
	done := s.findFailover(c.PrevVersion)
	if done == nil || c.Missing == nil || done.From != c.Node || done.Failover.Missing.Compared {
		return commandResult{Code: codeStale}
	}

	if c.Missing.Transactions > done.Failover.Missing.Transactions {
		done.Failover.AckedBy = ""
	}
	done.Failover.Missing = *c.Missing
	return commandResult{Code: codeOK}
}

// ackLoss acknowledges a loss, unless it has grown beyond what the operator's node knew.
func (s *clusterState) ackLoss(_ uint64, c command) commandResult {
	done := s.findFailover(c.PrevVersion)
	if done == nil || c.Missing == nil || done.Failover.Missing.Transactions > c.Missing.Transactions {
		return commandResult{Code: codeStale}
	}

	done.Failover.AckedBy = cut(c.Reason)
	return commandResult{Code: codeOK}
}

// RecordDataLoss records how many of this node's transactions a failover left behind.
func (n *Node) RecordDataLoss(ctx context.Context, failover state.RoleChange, missing state.Missing) error {
	c := command{Op: opCountLoss, PrevVersion: failover.StartEpoch, Missing: &missing}
	return n.operate(ctx, "record the failover's missing transactions", c)
}

// AckDataLoss records that an operator has seen a failover's data loss.
func (n *Node) AckDataLoss(ctx context.Context, failover state.RoleChange, by string) error {
	c := command{Op: opAckLoss, PrevVersion: failover.StartEpoch, Missing: &failover.Failover.Missing, Reason: by}
	err := n.operate(ctx, "acknowledge the data loss", c)

	// An older leader's rejection of an unknown command is retried, and ends like a lack of quorum.
	if group := n.State(); errors.Is(err, model.ErrNoQuorum) && group.Quorum {
		return fmt.Errorf("the Raft leader %s did not accept the acknowledgement: upgrade resilver on %[1]s if it is older, and try again", group.Leader)
	}
	return err
}
