package model

import (
	"slices"
	"time"

	"fmt"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// MaxSkew is the largest clock difference between nodes that is not corrected for.
const MaxSkew = time.Minute

// ConsensusState is the local copy of the Raft document. It serves for display and for deciding whether to request the
// lease; only the leader's response authorizes an action. The times of pauses and attempts are converted to the
// local clock, however wrong that or the leader's clock is.
type ConsensusState struct {
	ClusterID      string
	Quorum         bool   // a Raft leader is known
	Leader         string // node name; empty if unknown
	IsLeader       bool
	Refused        string      // why the other nodes reject this one, if they do
	InvalidReason  string      // why the local copy differs from the committed state, if it does
	LeaderLastSeen state.Stamp // by the local clock; zero if never

	Lease *LeaseInfo
	// ExpiredAt is when Lease must have expired by the local clock. It is set only if no leader is known that could
	// confirm the expiry.
	ExpiredAt state.Stamp
	// RepairLease lets a second node repair rows while Lease is held. It takes the place of Lease when that ends.
	RepairLease *LeaseInfo
	// RepairLeaseSupported means that all sidecars know of RepairLease.
	RepairLeaseSupported bool

	Pauses   []Pause // latest end first
	Breaker  Breaker
	History  []Record // newest first, of limited length
	Attempts Attempts // includes attempts that have left History
	Backups  Backups
	Accepted *Acceptance    // the last decision after a [HistoryLoss], if any
	Restore  *state.Restore // the last one, if any

	Primary         *state.PrimaryRecord // the recorded primary; nil until there is one
	FormerPrimaries []string             // the ServerUUIDs of all earlier primaries
	Failovers       []state.RoleChange   // the most recent ones, newest first

	AwaitingUpgrade []string // a Raft leader of 0.6 that still writes the legacy log format
	Downgraded      []string // members that Raft rejects because their sidecars are older than 0.6
	LastToken       uint64
	Clock           time.Time // the cluster's time as of its last command
	Voters          []string  // in Raft
	Members         []string  // includes the voters
	Arbiters        []string  // the members that have no mysqld
	Applied         uint64
}

// DataNodes returns the members that have a mysqld.
func (s ConsensusState) DataNodes() []string {
	return slices.DeleteFunc(slices.Clone(s.Members), func(name string) bool { return slices.Contains(s.Arbiters, name) })
}

// ActiveLease returns the rebuild lease, or nil if there is none or s.ExpiredAt is set. ExpiredAt is set if the lease
// has expired by the local clock while no Raft leader is known to confirm the expiry.
func (s ConsensusState) ActiveLease() *LeaseInfo {
	if !s.ExpiredAt.IsZero() {
		return nil
	}
	return s.Lease
}

// LeaseOf returns the rebuild or repair lease that the node holds, or nil.
func (s ConsensusState) LeaseOf(node string) *LeaseInfo {
	for _, lease := range []*LeaseInfo{s.ActiveLease(), s.RepairLease} {
		if lease != nil && lease.Holder == node {
			return lease
		}
	}
	return nil
}

// RepairLeaseBlocker returns why node may not take the repair lease, or "" if it may. That lease lets one node repair
// rows while another holds the rebuild lease, s.Lease, which must not be nil. The Raft leader and the node's own safety
// check both use this method.
func (s ConsensusState) RepairLeaseBlocker(node string) string {
	rebuild := s.Lease
	needsClone := func(r Record) bool {
		return r.Node == node && r.Token > rebuild.Token && r.Repaired != nil && r.Repaired.FallbackReason != ""
	}

	switch {
	case rebuild.Holder == node || !rebuild.ReplacesData():
		return "a row repair runs only beside another node's rebuild"
	case rebuild.Repair || s.RepairLease != nil:
		return "another row repair is in progress"
	case rebuild.Donor == node && rebuild.Phase == PhaseCopying:
		return rebuild.Holder + " must first stop cloning from " + node
	case !s.RepairLeaseSupported:
		return "a row repair waits for it until all sidecars are upgraded"
	case slices.ContainsFunc(s.History, needsClone):
		return "row repair has failed, so " + node + " needs a clone"
	}
	return ""
}

// PausedOn reports whether an operator has paused rebuilds on the node or in the whole cluster.
func (s ConsensusState) PausedOn(node string) bool {
	return slices.ContainsFunc(s.Pauses, func(p Pause) bool { return p.Node == "" || p.Node == node })
}

// ClusterRecord returns the part of the Raft state that is needed to diagnose the given node, such as the quorum, the
// primary and the results of the node's past rebuilds.
func (s ConsensusState) ClusterRecord(node string) state.ClusterRecord {
	replacesNodeData := func(r Record) bool { return r.Node == node && r.Kind().ReplacesData() }
	record := state.ClusterRecord{Quorum: s.Quorum, Primary: s.Primary, FormerPrimaries: s.FormerPrimaries, Members: s.Members}
	record.Restore = s.Restore
	record.Removed = s.Refused != ""
	record.Paused = s.Primary != nil && s.PausedOn(s.Primary.Node)
	record.Rejoined = slices.ContainsFunc(s.History, func(r Record) bool {
		return replacesNodeData(r) && r.Outcome == Healed && r.Cause.State().WasPrimary()
	})
	if i := slices.IndexFunc(s.History, replacesNodeData); i >= 0 {
		last := s.History[i]
		record.RewindUnfinished = last.Method == MethodFlashback && last.Outcome != Healed && last.Outcome != ""
	}

	return record
}

// Pause blocks new rebuilds in the cluster or on one node.
type Pause struct {
	By     string      `json:"by" api:"always,public"`
	Reason string      `json:"reason" api:"always,public"`
	Until  state.Stamp `json:"until"`                    // zero: until `resilver resume`
	Node   string      `json:"node" api:"always,public"` // empty for the whole cluster
}

// Same reports whether two pauses of rebuilds have the same node, user and reason. Their end times may differ.
// Comparing only the user (By) would not tell pauses apart, because most operators are root.
func (p *Pause) Same(other Pause) bool {
	return p.Node == other.Node && p.By == other.By && p.Reason == other.Reason
}

// Hint says how to end the pause.
func (p Pause) Hint() string {
	hint := "run `resilver resume` on any node"
	if p.Node != "" {
		hint = "run `resilver resume --node " + quote.Shell(p.Node) + "` on any node"
	}
	if !p.Until.IsZero() {
		hint += ", or " + WaitHint(p.Until)
	}
	return hint
}

// Breaker is the circuit breaker. While open, it blocks all rebuilds until an operator runs `resilver ack`.
type Breaker struct {
	Open   bool        `json:"open"`
	Reason string      `json:"reason" api:"always,status"`
	Since  state.Stamp `json:"since"`
}

// Hint says how to close the circuit breaker. It is empty if the breaker is closed.
func (b Breaker) Hint() string {
	if !b.Open {
		return ""
	}
	return BreakerHint + OverrideHint("breaker", AffectedNode)
}

// Removal is an operator's decision to remove a node from the cluster. Certificates issued to the node before then
// are no longer accepted.
type Removal struct {
	Node    string      `json:"node"`
	By      string      `json:"by"`
	At      state.Stamp `json:"at"`
	Address string      `json:"address"` // gossip host:port as in cluster.join; empty if unknown
}

// OperationInProgress describes the rebuild, test rebuild, backup or restart that holds the cluster's rebuild lease, or
// returns "" if there is none. No sidecar should be restarted during such an operation, because a clone contacts more
// nodes than its donor. It also returns "" if the operation is stuck and may never release the lease.
func (s ConsensusState) OperationInProgress() string {
	lease := s.ActiveLease()
	// In the critical phase, the holder stops mysqld and replaces its data, and the lease cannot expire. The circuit
	// breaker opens if that phase lasts too long.
	if lease == nil || lease.Phase == PhaseCritical && s.Breaker.Open {
		return ""
	}
	if lease.Kind() == state.KindRestart {
		return "a restart of mysqld on " + lease.Holder + " is in progress"
	}
	return fmt.Sprintf("rebuild %s of %s from %s is in progress", lease.ID, lease.Holder, lease.Donor)
}
