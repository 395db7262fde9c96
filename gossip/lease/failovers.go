package lease

import (
	"context"
	"slices"

	"resilver/watchdog/state"
)

// maxFailovers bounds how many failovers are remembered.
const maxFailovers = 16

// addFailover records a finished failover. A loss that nobody has acknowledged is forgotten last.
func (s *ledger) addFailover(done state.Switch) {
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

// failover finds a finished failover by Switch.Begun; nil if it is not remembered.
func (s *ledger) failover(begun uint64) *state.Switch {
	for i := range s.Failovers {
		if s.Failovers[i].Begun == begun {
			return &s.Failovers[i]
		}
	}
	return nil
}

// countLoss records the former primary's count. A loss that has grown must be acknowledged again.
func (s *ledger) countLoss(_ uint64, c command) answer {
	done := s.failover(c.Was)
	if done == nil || c.Missing == nil || done.From != c.Node || done.Failover.Missing.Compared {
		return answer{Code: codeStale}
	}

	if c.Missing.Transactions > done.Failover.Missing.Transactions {
		done.Failover.AckedBy = ""
	}
	done.Failover.Missing = *c.Missing
	return answer{Code: codeOK}
}

// ackLoss acknowledges a loss, unless it has grown beyond what the operator's node knew.
func (s *ledger) ackLoss(_ uint64, c command) answer {
	done := s.failover(c.Was)
	if done == nil || c.Missing == nil || done.Failover.Missing.Transactions > c.Missing.Transactions {
		return answer{Code: codeStale}
	}

	done.Failover.AckedBy = cut(c.Reason)
	return answer{Code: codeOK}
}

// CountLoss records how many of this node's transactions a failover left behind.
func (n *Node) CountLoss(ctx context.Context, failover state.Switch, missing state.Missing) error {
	c := command{Op: opCountLoss, Was: failover.Begun, Missing: &missing}
	return n.operate(ctx, "record the failover's missing transactions", c)
}

// AckLoss records that an operator has seen a failover's data loss.
func (n *Node) AckLoss(ctx context.Context, failover state.Switch, by string) error {
	c := command{Op: opAckLoss, Was: failover.Begun, Missing: &failover.Failover.Missing, Reason: by}
	return n.operate(ctx, "acknowledge the data loss (the Raft leader must run this release)", c)
}
