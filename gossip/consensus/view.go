package consensus

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// State returns this node's copy of the cluster state, together with the Raft leader, quorum and members as this node
// sees them. While Raft is down, it returns the last known state, without a quorum.
func (n *Node) State() model.ConsensusState {
	inst, done := n.instance()
	defer done()
	if inst == nil {
		return n.lastKnownState()
	}

	view := inst.machine.view(n.opts.wallClock())
	if reason := n.removalReason.Load(); reason != nil {
		view.Refused = *reason
	}
	inst.describeLeadership(&view)

	view.AwaitingUpgrade = n.migrationBlockers(&view)
	view.Downgraded = n.outdated.names()

	for _, server := range inst.servers() {
		view.Members = append(view.Members, nameOf(server.ID))
		if server.Suffrage == raft.Voter {
			view.Voters = append(view.Voters, nameOf(server.ID))
		}
	}
	view.Arbiters = inst.arbiters()
	slices.Sort(view.Voters)
	slices.Sort(view.Members)
	return view
}

// lastKnownState returns the cluster state to report while Raft is down: the state that this node had when Raft last
// ran.
func (n *Node) lastKnownState() model.ConsensusState {
	n.mu.Lock()
	machine := n.lastMachine
	lastContact := n.lastLeaderContact
	n.mu.Unlock()

	view := machine.view(n.opts.wallClock())
	view.LeaderLastSeen = state.StampOf(lastContact)
	return view
}

// describeLeadership fills in the fields of view that depend on the Raft leader and the quorum. It reports no leader if
// this node was removed from the cluster, or if its copy of the cluster state is invalid.
func (inst *raftInstance) describeLeadership(view *model.ConsensusState) {
	_, leaderID := inst.raft.LeaderWithID()
	view.Leader = nameOf(leaderID)
	view.IsLeader = inst.raft.State() == raft.Leader
	view.Quorum = leaderID != "" && (!view.IsLeader || inst.hasInitializedTerm())
	if view.Quorum {
		view.ExpiredAt = state.Stamp{} // the rebuild lease is valid until the leader ends it
	}
	view.LeaderLastSeen = state.StampOf(inst.lastLeaderContact())
	view.Applied = inst.raft.AppliedIndex()

	if notice := inst.removalNotice.Load(); notice != nil {
		// This node may still have a leader, but only among nodes that were removed as well.
		view.Refused = notice.reason
		markLeaderless(view, notice.since)
	}
	if since, err := inst.machine.invalidSince(); err != nil {
		view.InvalidReason = err.Error()
		markLeaderless(view, since)
	}
}

// markLeaderless makes view report that this node has had no leader and no quorum since the given time.
func markLeaderless(view *model.ConsensusState, since time.Time) {
	view.LeaderLastSeen = state.StampOf(since)
	view.Leader = ""
	view.IsLeader = false
	view.Quorum = false
}

// view returns a copy of the cluster state for display. The parameter now is the local wall time. If the leader's time
// in the state disagrees with it, the times of pauses and rate limits are converted to the local clock.
//
// The result's ExpiredAt is set if this node has seen no renewal of the rebuild lease for a whole TTL. The caller
// clears ExpiredAt if there is a leader, because a lease is valid until the leader ends it.
func (m *stateMachine) view(now time.Time) model.ConsensusState {
	m.mu.Lock()
	defer m.mu.Unlock()

	s := *m.state
	s.applyClockStep(m.clockStep(now), now.UnixMilli())
	view := model.ConsensusState{
		ClusterID:            s.ClusterID,
		Breaker:              s.Breaker,
		LastToken:            s.LastToken,
		History:              slices.Clone(s.History),
		Backups:              s.Backups,
		Accepted:             s.Accepted,
		Restore:              s.Restore,
		Failovers:            s.Failovers,
		Attempts:             s.Attempts.DeepCopy(),
		RepairLeaseSupported: s.OldestProtocol >= state.PreviousProtocol,
	}
	if primary := m.primary.Load(); primary != nil {
		view.Primary = new(primary.PrimaryRecord)
		view.FormerPrimaries = slices.Clone(primary.Former)
	}
	if s.Clock != 0 {
		view.Clock = time.UnixMilli(s.Clock).UTC()
	}

	if s.Lease != nil {
		view.Lease = new(s.Lease.LeaseInfo)
		expiry := m.expiry(s.Lease)
		if s.Lease.Phase == model.PhaseCopying && time.Now().After(expiry) {
			view.ExpiredAt = state.StampOf(expiry)
		}
	}
	// An expired repair lease is left out, because a leader of an older release would never end it.
	if s.RepairLease != nil && time.Now().Before(m.expiry(s.RepairLease)) {
		view.RepairLease = new(s.RepairLease.LeaseInfo)
	}

	for _, pause := range s.Pauses {
		if pause.Until.IsZero() || pause.Until.After(now) {
			view.Pauses = append(view.Pauses, pause)
		}
	}
	slices.SortStableFunc(view.Pauses, longestFirst)
	return view
}
