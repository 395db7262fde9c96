package consensus

import (
	"context"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// A row repair takes the rebuild lease if that is free. While another node is being rebuilt, it gets the repair lease
// instead. No donor accepts its token, and it cannot become critical (invariant 2). It becomes the rebuild lease when
// that ends, so whatever waits for the rebuild lease also waits for the repair.

// admitsRepair reports whether the node may get the repair lease, which lets it repair rows while another node holds
// the rebuild lease. Call it only while the rebuild lease (s.Lease) is held.
func (s *clusterState) admitsRepair(node string) bool {
	view := model.ConsensusState{
		Lease:                &s.Lease.LeaseInfo,
		History:              s.History,
		RepairLeaseSupported: s.OldestProtocol >= state.PreviousProtocol,
	}
	return s.RepairLease == nil && view.RepairLeaseBlocker(node) == ""
}

// recordOldestProtocol commits the oldest protocol version among the members, if it differs from the version in the
// cluster state. A member that gave no status is assumed to have the version in the cluster state.
func (n *Node) recordOldestProtocol(ctx context.Context, inst *raftInstance, replies map[raft.ServerID]memberReply) {
	recorded := inst.machine.oldestProtocol()
	oldest := n.opts.protocolVersion
	for _, reply := range replies {
		if reply.status == nil {
			oldest = min(oldest, recorded)
		} else {
			oldest = min(oldest, reply.status.ProtocolVersion)
		}
	}

	if oldest != recorded {
		n.propose(ctx, inst, command{Op: opOldestProtocol, ProtocolVersion: oldest})
	}
}

// oldestProtocol returns the protocol version that all members are known to support.
func (m *stateMachine) oldestProtocol() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.OldestProtocol
}

// setOldestProtocol records the protocol version that all members support.
func (s *clusterState) setOldestProtocol(_ uint64, cmd command) commandResult {
	s.OldestProtocol = cmd.ProtocolVersion
	return commandResult{Code: codeOK}
}
