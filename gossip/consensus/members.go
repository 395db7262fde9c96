package consensus

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

const (
	maxVoters = 5
	// stableAfter is how long a member must have been continuously alive before it becomes a voter or replaces its
	// previous incarnation.
	stableAfter = 10 * time.Second
	// maxLogLag is how many log entries a member may be behind the leader and still count as caught up.
	maxLogLag = 50
)

// The kinds of membershipChange. They appear in the log.
const (
	changePromote   = "promote"
	changeRemove    = "remove"
	changeReaddress = "readdress"
)

// membershipChange is one change of the Raft configuration.
type membershipChange struct {
	kind        string
	server      raft.Server
	newAddress  raft.ServerAddress // only for changeReaddress
	mustCatchUp raft.ServerID      // the member that must have caught up before the change, if any
}

// memberLiveness is the leader's record of how long each member has been continuously alive.
type memberLiveness struct {
	aliveSince map[raft.ServerID]time.Time
}

// update records which members gossip shows as alive now.
func (l *memberLiveness) update(members []Member, now time.Time) {
	alive := map[raft.ServerID]bool{}
	for _, member := range members {
		id := raft.ServerID(member.RaftID)
		if !member.Alive || id == "" {
			continue
		}
		alive[id] = true
		if _, tracked := l.aliveSince[id]; !tracked {
			l.aliveSince[id] = now
		}
	}

	for id := range l.aliveSince {
		if !alive[id] {
			delete(l.aliveSince, id)
		}
	}
}

// isStable reports whether the member has been continuously alive for stableAfter.
func (l *memberLiveness) isStable(id raft.ServerID, now time.Time) bool {
	since, ok := l.aliveSince[id]
	return ok && now.Sub(since) >= stableAfter
}

// targetVoterCount returns how many of the given number of members should be voters. The result is at most maxVoters,
// and odd, because an even number tolerates no additional failure. As an exception, two members both vote.
func targetVoterCount(members int) int {
	if members <= 2 {
		return members
	}
	return min(maxVoters, members-1+members%2)
}

// voterCounts summarises a Raft configuration for planMembershipChange.
type voterCounts struct {
	total      int // voters
	alive      int // voters that are alive
	promotable int // live non-voters that could become additional voters
}

// countVoters counts the voters among servers, and the servers that could become voters.
func countVoters(servers []raft.Server, isAlive func(raft.ServerID) bool) voterCounts {
	var counts voterCounts
	for _, server := range servers {
		if server.Suffrage == raft.Voter {
			counts.total++
			if isAlive(server.ID) {
				counts.alive++
			}
			continue
		}

		// A voter that has rejoined under a new Raft id will replace its old id, so it is not an additional voter.
		replacesVoter := slices.ContainsFunc(servers, func(other raft.Server) bool {
			return other.Suffrage == raft.Voter && nameOf(other.ID) == nameOf(server.ID)
		})
		if isAlive(server.ID) && !replacesVoter {
			counts.promotable++
		}
	}
	return counts
}

// planMembershipChange returns the next change of the Raft configuration, or nil if none is needed: a new address, a
// removal, or a promotion to voter. It never demotes a voter. It removes a dead server only if the same node has
// rejoined under a new Raft id (a new incarnation). It adds a voter only if the live voters would still have a quorum.
func planMembershipChange(
	self raft.ServerID, servers []raft.Server, members []Member, isStable func(raft.ServerID) bool,
) *membershipChange {
	isAlive := func(id raft.ServerID) bool { return id == self || isAliveInGossip(members, id) }
	voters := countVoters(servers, isAlive)

	for _, server := range servers {
		if server.ID == self {
			continue
		}
		if change := planAddressChange(server, members); change != nil {
			return change
		}
		if isAlive(server.ID) {
			continue
		}
		if change := planOldIncarnationRemoval(server, servers, members, isStable, voters); change != nil {
			return change
		}
	}

	// The target number of voters is odd. It may be even for a while, if a second promotion can follow.
	if voters.total >= targetVoterCount(voters.total+voters.promotable) {
		return nil
	}
	keepsQuorum := voters.alive+1 >= quorumSize(voters.total+1)
	for _, server := range servers {
		if server.Suffrage != raft.Voter && isAlive(server.ID) && isStable(server.ID) && keepsQuorum {
			return &membershipChange{kind: changePromote, server: server, mustCatchUp: server.ID}
		}
	}
	return nil
}

// planAddressChange returns a change of the server's address if gossip reports a different one, or nil.
func planAddressChange(server raft.Server, members []Member) *membershipChange {
	for _, member := range members {
		if !member.Alive || member.RaftID != string(server.ID) || member.PeerAddress == "" {
			continue
		}
		if address := addressOf(server.ID, member.PeerAddress); address != server.Address {
			return &membershipChange{kind: changeReaddress, server: server, newAddress: address}
		}
	}
	return nil
}

// planOldIncarnationRemoval returns the change that removes a dead server from the Raft configuration, or nil if it
// must stay. The server is removed only if the same node has rejoined under a new Raft id (a new incarnation), and has
// stayed alive for a while. If the dead server is a voter, at least two other voters must be alive. The live voters
// must also be a majority of the voters that remain.
func planOldIncarnationRemoval(
	dead raft.Server, servers []raft.Server, members []Member, isStable func(raft.ServerID) bool, voters voterCounts,
) *membershipChange {
	if dead.Suffrage == raft.Voter && voters.alive < max(2, quorumSize(voters.total-1)) {
		return nil
	}

	for _, member := range members {
		id := raft.ServerID(member.RaftID)
		isOtherIncarnation := id != "" && id != dead.ID && nameOf(id) == nameOf(dead.ID)
		if member.Alive && isOtherIncarnation && isStable(id) && containsServer(servers, id) {
			return &membershipChange{kind: changeRemove, server: dead, mustCatchUp: id}
		}
	}
	return nil
}

// quorumSize returns the smallest majority of the given number of voters.
func quorumSize(voters int) int { return voters/2 + 1 }

func containsServer(servers []raft.Server, id raft.ServerID) bool {
	return slices.ContainsFunc(servers, func(server raft.Server) bool { return server.ID == id })
}

// isAliveInGossip reports whether gossip shows a live member with exactly this Raft id.
func isAliveInGossip(members []Member, id raft.ServerID) bool {
	return slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.RaftID == string(id) })
}

// isNameAliveInGossip reports whether gossip shows a live member with this node name, whatever its Raft id.
func isNameAliveInGossip(members []Member, node string) bool {
	return slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.Name == node })
}

// maintainMembership brings the Raft configuration one step closer to what gossip shows. It updates a member's address,
// removes the old Raft id of a node that has rejoined, or promotes a member to voter. Only the leader calls it.
func (n *Node) maintainMembership(ctx context.Context, inst *raftInstance, liveness *memberLiveness) {
	members := n.opts.Members()
	now := time.Now()
	liveness.update(members, now)

	isStable := func(id raft.ServerID) bool { return liveness.isStable(id, now) }
	change := planMembershipChange(n.id, inst.servers(), members, isStable)
	if change == nil {
		return
	}
	if change.mustCatchUp != "" && !n.isCaughtUp(ctx, inst, change.mustCatchUp) {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	id := change.server.ID
	err := inst.changeMembership(ctx, func(prevIndex uint64, timeout time.Duration) raft.IndexFuture {
		switch {
		case change.kind == changeRemove:
			return inst.raft.RemoveServer(id, prevIndex, timeout)
		case change.kind == changePromote:
			return inst.raft.AddVoter(id, change.server.Address, prevIndex, timeout)
		case change.server.Suffrage == raft.Voter: // adding an existing server again updates its address
			return inst.raft.AddVoter(id, change.newAddress, prevIndex, timeout)
		}
		return inst.raft.AddNonvoter(id, change.newAddress, prevIndex, timeout)
	})
	if err != nil {
		n.log.Warn("cannot change raft membership", "change", change.kind, "member", id, "err", err)
		return
	}
	n.log.Info("raft membership changed", "change", change.kind, "member", id)
}

// isCaughtUp asks a member for its status, and reports whether its Raft log is at most maxLogLag entries behind this
// node's. The member must also belong to this cluster, and run a release that works with this one.
func (n *Node) isCaughtUp(ctx context.Context, inst *raftInstance, id raft.ServerID) bool {
	status := n.fetchMemberStatus(ctx, id)
	if status == nil || status.ClusterID != inst.machine.clusterID() {
		return false
	}
	if n.checkPeerRelease(status.Name, status.ProtocolVersion) != nil {
		return false
	}
	return status.LastIndex+maxLogLag >= inst.raft.LastIndex()
}

// changeMembership makes one change of the Raft configuration, and waits for it. The function start must begin the
// change. Its argument prevIndex is the log index of the newest configuration that this node has applied, so that Raft
// rejects the change if there is a newer one.
func (inst *raftInstance) changeMembership(
	ctx context.Context, start func(prevIndex uint64, timeout time.Duration) raft.IndexFuture,
) error {
	inst.membershipMu.Lock()
	defer inst.membershipMu.Unlock()

	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return inst.await(ctx, start(inst.machine.lastConfigIndex(), enqueueTimeout))
}

// servers returns the Raft configuration as this node knows it.
func (inst *raftInstance) servers() []raft.Server {
	future := inst.raft.GetConfiguration()
	if future.Error() != nil {
		return nil
	}
	return future.Configuration().Servers
}

// isConfiguredMember reports whether this node's own copy of the Raft configuration includes it.
func (inst *raftInstance) isConfiguredMember() bool {
	id, _ := splitAddress(inst.layer.address)
	return containsServer(inst.servers(), id)
}

// hasMember reports whether the Raft configuration includes the named node, under any Raft id.
func (inst *raftInstance) hasMember(node string) bool {
	return slices.ContainsFunc(inst.servers(), func(server raft.Server) bool { return nameOf(server.ID) == node })
}

// dataNodes returns the names of the members that have a mysqld, sorted.
func (inst *raftInstance) dataNodes() []string {
	var names []string
	for _, server := range inst.servers() {
		if !isArbiter(server.ID) {
			names = append(names, nameOf(server.ID))
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// arbiters returns the names of the members without a mysqld, sorted. A node that the Raft configuration lists both as
// an arbiter and as a data node, under different Raft ids, counts as a data node, because it may still have data.
func (inst *raftInstance) arbiters() []string {
	dataNodes := inst.dataNodes()
	var names []string
	for _, server := range inst.servers() {
		name := nameOf(server.ID)
		if isArbiter(server.ID) && !slices.Contains(dataNodes, name) {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// IsMember reports whether the named node is in the Raft configuration, or is alive in gossip and so about to join.
func (n *Node) IsMember(node string) bool {
	if isNameAliveInGossip(n.opts.Members(), node) {
		return true
	}

	inst, done := n.instance()
	defer done()
	return inst != nil && inst.hasMember(node)
}

// PeerAddress returns the named member's host:port according to the Raft configuration. It returns "" if the node is
// not a member, or if Raft is down.
func (n *Node) PeerAddress(node string) string {
	inst, done := n.instance()
	defer done()
	if inst == nil {
		return ""
	}

	for _, server := range inst.servers() {
		if nameOf(server.ID) == node {
			_, hostPort := splitAddress(server.Address)
			return hostPort
		}
	}
	return ""
}

// resolveMember returns a member's current peer address according to gossip, so that a node is found after it has
// moved. It returns "" if gossip knows no member with that Raft id.
func (n *Node) resolveMember(id raft.ServerID) string {
	for _, member := range n.opts.Members() {
		if member.RaftID == string(id) {
			return member.PeerAddress
		}
	}
	return ""
}
