package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// maxFailovers limits the length of the failover history.
const maxFailovers = 16

// addFailover adds a failover to the front of s.Failovers, and records the current time in s.LastFailover. If the list
// is full, it evicts the oldest entry that needs no acknowledgement of data loss from an operator. If all entries need
// one, it evicts the oldest.
func (s *clusterState) addFailover(change state.RoleChange) {
	s.LastFailover = s.Clock
	history := slices.Clone(s.Failovers)
	if len(history) >= maxFailovers {
		evict := len(history) - 1
		for i, old := range history {
			if !old.Failover.NeedsAck() {
				evict = i
			}
		}
		history = slices.Delete(history, evict, evict+1)
	}
	s.Failovers = slices.Insert(history, 0, change)
}

// recordInterruptedFailover adds a failover to the failover history if it is interrupted while promoting a replica, and
// has data loss that no operator has acknowledged. Normally only a finished failover enters the history, but the
// missing transactions are lost all the same. The primary record current is about to be replaced with the record next.
// That interrupts the failover if an operator or a second failover has chosen another primary. Nothing is added if the
// new record continues the same failover, or reinstates the old primary.
func (s *clusterState) recordInterruptedFailover(current, next *state.PrimaryRecord) {
	promoting := current.Stage() == state.StagePromoting && current.LastFailover() != nil &&
		current.RoleChange.AbortReason == ""
	if !promoting || !current.LastFailover().NeedsAck() {
		return
	}
	continues := next.RoleChange != nil && next.RoleChange.StartEpoch == current.RoleChange.StartEpoch
	if continues || next.Node == current.RoleChange.From {
		return
	}

	unfinished := *current.RoleChange
	unfinished.Position = ""
	unfinished.Events = nil
	unfinished.Failover = new(*unfinished.Failover)
	unfinished.Failover.WritableAt = s.now()
	s.addFailover(unfinished)
}

// findFailover returns a failover's entry in the history, or nil. A failover is identified by startEpoch, which is the
// version number (epoch) of the primary record with which it began.
func (s *clusterState) findFailover(startEpoch uint64) *state.RoleChange {
	for i := range s.Failovers {
		if s.Failovers[i].StartEpoch == startEpoch {
			return &s.Failovers[i]
		}
	}
	return nil
}

// recordLoss records how many transactions were lost in a failover, as counted by the former primary. cmd.Epoch
// identifies the failover, as for findFailover. If the loss is larger than was known, recordLoss clears AckedBy, so
// that an operator must acknowledge the loss again.
func (s *clusterState) recordLoss(_ uint64, cmd command) commandResult {
	change := s.findFailover(cmd.Epoch)
	if change == nil || cmd.Missing == nil || change.From != cmd.Node || !cmd.Missing.Supersedes(change.Failover.Missing) {
		return commandResult{Code: codeStale}
	}

	if cmd.Missing.Transactions > change.Failover.Missing.Transactions {
		change.Failover.AckedBy = ""
	}
	change.Failover.Missing = *cmd.Missing
	return commandResult{Code: codeOK}
}

// ackLoss records that an operator has acknowledged a failover's data loss. cmd.Epoch identifies the failover, as for
// findFailover. cmd.Missing is the loss that the operator has acknowledged. If the recorded loss is larger by now,
// nothing changes and the result is codeStale.
func (s *clusterState) ackLoss(_ uint64, cmd command) commandResult {
	change := s.findFailover(cmd.Epoch)
	if change == nil || cmd.Missing == nil || change.Failover.Missing.Transactions > cmd.Missing.Transactions {
		return commandResult{Code: codeStale}
	}

	change.Failover.AckedBy = truncateText(cmd.Operator)
	return commandResult{Code: codeOK}
}

// RecordDataLoss records how many of this node's transactions were lost in a failover.
func (n *Node) RecordDataLoss(ctx context.Context, failover state.RoleChange, missing state.Missing) error {
	cmd := command{Op: opCountLoss, Epoch: failover.StartEpoch, Missing: &missing}
	return n.submitAndWait(ctx, "record the failover's missing transactions", cmd)
}

// AckDataLoss records that an operator has seen a failover's data loss. The parameter by names the operator.
func (n *Node) AckDataLoss(ctx context.Context, failover state.RoleChange, by string) error {
	cmd := command{Op: opAckLoss, Epoch: failover.StartEpoch, Missing: &failover.Failover.Missing, Operator: by}
	err := n.submitAndWait(ctx, "acknowledge the data loss", cmd)

	// A leader of an older release rejects this command as unknown. The command is then retried until it times out
	// with ErrNoQuorum, although the cluster has a quorum.
	cluster := n.State()
	if errors.Is(err, model.ErrNoQuorum) && cluster.Quorum {
		return fmt.Errorf("the Raft leader %s did not accept the acknowledgement: upgrade resilver on %[1]s if it is older, and try again", cluster.Leader)
	}
	return err
}
