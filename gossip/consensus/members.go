package consensus

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

const (
	maxVoters = 5
	// stableAfter is how long a member must have been alive, without a break,
	// before it gets a vote or takes its former self's place.
	stableAfter = 10 * time.Second
	// maxLogLag is how many entries a member may be behind the leader.
	maxLogLag = 50
)

// membershipChange is one change of the membership.
type membershipChange struct {
	kind        string // promote | remove | readdress
	server      raft.Server
	newAddress  raft.ServerAddress // readdress
	mustCatchUp raft.ServerID      // a member that must have caught up first, empty: none
}

// memberLiveness is what the leader remembers of the members' lives.
type memberLiveness struct{ aliveSince map[raft.ServerID]time.Time }

// update notes who is alive since when.
func (r *memberLiveness) update(members []Member, now time.Time) {
	alive := map[raft.ServerID]bool{}
	for _, m := range members {
		if id := raft.ServerID(m.RaftID); m.Alive && id != "" {
			alive[id] = true
			if _, ok := r.aliveSince[id]; !ok {
				r.aliveSince[id] = now
			}
		}
	}
	for id := range r.aliveSince {
		if !alive[id] {
			delete(r.aliveSince, id)
		}
	}
}

// isStable says whether the member has been alive for long enough.
func (r *memberLiveness) isStable(id raft.ServerID, now time.Time) bool {
	since, ok := r.aliveSince[id]
	return ok && now.Sub(since) >= stableAfter
}

// targetVoterCount is how many voters a group of so many members has: odd, at most
// five, because an even count buys nothing. Two members both vote.
func targetVoterCount(members int) int {
	if members <= 2 {
		return members
	}
	return min(maxVoters, members-1+members%2)
}

// planMembershipChange says what to change next, nil where nothing. It never demotes, never
// removes a dead voter except for its next incarnation, and never gives a vote
// that a quorum of the living would not carry.
func planMembershipChange(self raft.ServerID, servers []raft.Server, members []Member, steady func(raft.ServerID) bool) *membershipChange {
	lives := func(id raft.ServerID) bool {
		return id == self || slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.RaftID == string(id) })
	}
	voters, living, fit := 0, 0, 0
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			voters++
			if lives(s.ID) {
				living++
			}
		} else if lives(s.ID) && !slices.ContainsFunc(servers, func(o raft.Server) bool { return o.Suffrage == raft.Voter && nameOf(o.ID) == nameOf(s.ID) }) {
			fit++ // one that has joined anew takes its former self's place, and is none more
		}
	}
	for _, s := range servers {
		if s.ID == self {
			continue
		}
		if m := planAddressChange(s, members); m != nil {
			return m
		}
		if lives(s.ID) {
			continue
		}
		if m := planOldIncarnationRemoval(s, servers, members, steady, voters, living); m != nil {
			return m
		}
	}
	// An even count on the way to an odd one is fine, if the odd one is near.
	if voters >= targetVoterCount(voters+fit) {
		return nil
	}
	for _, s := range servers {
		if s.Suffrage != raft.Voter && lives(s.ID) && steady(s.ID) && living+1 >= (voters+1)/2+1 {
			return &membershipChange{kind: "promote", server: s, mustCatchUp: s.ID}
		}
	}
	return nil
}

// planAddressChange is a member that is reached under another address than the group has.
func planAddressChange(s raft.Server, members []Member) *membershipChange {
	for _, m := range members {
		if m.Alive && m.RaftID == string(s.ID) && m.PeerAddress != "" && addressOf(s.ID, m.PeerAddress) != s.Address {
			return &membershipChange{kind: "readdress", server: s, newAddress: addressOf(s.ID, m.PeerAddress)}
		}
	}
	return nil
}

// planOldIncarnationRemoval is the former self of a member that has joined anew.
func planOldIncarnationRemoval(s raft.Server, servers []raft.Server, members []Member, steady func(raft.ServerID) bool, voters, living int) *membershipChange {
	for _, m := range members {
		id := raft.ServerID(m.RaftID)
		if !m.Alive || id == "" || id == s.ID || nameOf(id) != nameOf(s.ID) || !steady(id) {
			continue
		}
		if !slices.ContainsFunc(servers, func(o raft.Server) bool { return o.ID == id }) {
			continue
		}
		if s.Suffrage == raft.Voter && living < max(2, (voters-1)/2+1) {
			continue
		}
		return &membershipChange{kind: "remove", server: s, mustCatchUp: id}
	}
	return nil
}

// maintainMembership makes at most one change.
func (n *Node) maintainMembership(ctx context.Context, inst *raftInstance, r *memberLiveness) {
	members, now := n.opts.Members(), time.Now()
	r.update(members, now)
	m := planMembershipChange(n.id, inst.servers(), members, func(id raft.ServerID) bool { return r.isStable(id, now) })
	if m == nil || m.mustCatchUp != "" && !n.isCaughtUp(ctx, inst, m.mustCatchUp) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := inst.changeMembership(ctx, func(prev uint64, d time.Duration) raft.IndexFuture {
		id := m.server.ID
		switch {
		case m.kind == "remove":
			return inst.raft.RemoveServer(id, prev, d)
		case m.kind == "promote":
			return inst.raft.AddVoter(id, m.server.Address, prev, d)
		case m.server.Suffrage == raft.Voter:
			return inst.raft.AddVoter(id, m.newAddress, prev, d)
		}
		return inst.raft.AddNonvoter(id, m.newAddress, prev, d)
	})
	if err != nil {
		n.log.Warn("cannot change raft membership", "change", m.kind, "member", m.server.ID, "err", err)
		return
	}
	n.log.Info("raft membership changed", "change", m.kind, "member", m.server.ID)
}

// isCaughtUp asks a member itself how far it is.
func (n *Node) isCaughtUp(ctx context.Context, inst *raftInstance, id raft.ServerID) bool {
	s := n.fetchMemberStatus(ctx, id)
	return s != nil && s.ClusterID == inst.machine.clusterID() && n.checkPeerRelease(s.Name, s.ProtocolVersion < protocolDocument) == nil &&
		s.LastIndex+maxLogLag >= inst.raft.LastIndex()
}

// fetchMemberStatus is what a member says of itself, nil where it does not answer.
func (n *Node) fetchMemberStatus(ctx context.Context, id raft.ServerID) *nodeStatus {
	peer := n.resolveMember(id)
	if peer == "" {
		return nil
	}
	s, err := n.fetchStatus(ctx, peer)
	if err != nil || s == nil || s.RaftID != string(id) {
		return nil
	}
	return s
}

// fetchStatus is what the node at a peer address says of itself, nil where raft is not
// running there. What it knows of the group this one knows then, too.
func (n *Node) fetchStatus(ctx context.Context, peer string) (*nodeStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	r, err := n.callPeer(ctx, peer, rpcRequest{Method: methodStatus})
	if r.Status != nil {
		n.mergeRecords(r.Status.coreRecords)
	}
	return r.Status, err
}

// memberReply is what a member answered.
type memberReply struct {
	responded     bool
	status        *nodeStatus // nil where raft is not running there
	removalReason string      // why it lets this node in no more
}

// removalNotice says that this node was removed, as members of a newer group tell it.
type removalNotice struct {
	reason     string
	reportedBy raft.ServerID
	since      time.Time
}

// surveyMembers asks other members at once how they are, all or the silent ones, and notes
// whether they let this node in.
func (n *Node) surveyMembers(ctx context.Context, inst *raftInstance, silent bool) map[raft.ServerID]memberReply {
	members := n.opts.Members()
	var mu sync.Mutex
	var asked sync.WaitGroup
	out := map[raft.ServerID]memberReply{}
	for _, s := range inst.servers() {
		if s.ID == n.id || silent && slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.RaftID == string(s.ID) }) {
			continue
		}
		asked.Go(func() {
			got := n.queryMember(ctx, s)
			mu.Lock()
			defer mu.Unlock()
			out[s.ID] = got
		})
	}
	asked.Wait()
	if o := inst.removalNotice.Load(); o != nil && out[o.reportedBy].status != nil {
		inst.removalNotice.Store(nil)
	}
	for id, is := range out {
		if is.removalReason != "" && inst.removalNotice.CompareAndSwap(nil, &removalNotice{is.removalReason, id, time.Now()}) {
			n.log.Warn("this node was removed from the cluster and no longer participates", "by", id, "reason", is.removalReason)
		}
	}
	return out
}

// queryMember asks one, at its last address where gossip has none.
func (n *Node) queryMember(ctx context.Context, s raft.Server) memberReply {
	_, last := splitAddress(s.Address)
	is, err := n.fetchStatus(ctx, cmp.Or(n.resolveMember(s.ID), last))
	var no interface{ Answer() string }
	switch {
	case errors.As(err, &no) && errors.Is(err, model.ErrRemoved):
		return memberReply{responded: true, removalReason: no.Answer()}
	case err != nil:
		return memberReply{responded: errors.As(err, &no)}
	case is != nil && is.RaftID != string(s.ID):
		return memberReply{responded: is.Name == nameOf(s.ID)}
	}
	return memberReply{responded: true, status: is}
}

// surveyAsLeader is done by the leader, before it grants anything, and again after the time
// that it returns. A majority that was given up for lost must not go on when it comes back:
// the new group says so.
// A leader of a release before 9dedbcf does not ask, and has to be kept from starting there.
func (n *Node) surveyAsLeader(ctx context.Context, inst *raftInstance) time.Duration {
	term := inst.leaderTerm.Load()
	all := n.surveyMembers(ctx, inst, false)
	if inst.removalNotice.Load() != nil {
		return memberUpkeepInterval
	}
	if !n.quorumResponded(inst, all) {
		return 0
	}
	counts := []*clockReading{inst.machine.readClock(inst.wallClock())}
	for _, is := range all {
		if is.status != nil && is.status.Clock != nil {
			counts = append(counts, is.status.Clock)
		}
	}
	if inst.surveyedTerm.Load() != term {
		inst.machine.syncClock(counts)
	}
	n.upgradeProtocol(ctx, inst, all)
	n.recordOldestProtocol(ctx, inst, all)
	inst.surveyedTerm.Store(term)
	for _, is := range all {
		if !is.responded || !inst.machine.hasDocument() {
			return memberUpkeepInterval
		}
	}
	return recordSyncInterval
}

// quorumResponded says that most voters have answered, this one among them.
func (n *Node) quorumResponded(inst *raftInstance, all map[raft.ServerID]memberReply) bool {
	voters, heard := 0, 0
	for _, s := range inst.servers() {
		if s.Suffrage == raft.Voter {
			voters++
			if s.ID == n.id || all[s.ID].responded {
				heard++
			}
		}
	}
	return 2*heard > voters
}

// checkMayPropose says whether this leader may have the command committed yet.
func (i *raftInstance) checkMayPropose(c command) error {
	if o := i.removalNotice.Load(); o != nil && c.Op != opRelease {
		return errors.New(o.reason)
	}
	if (c.Op == opAcquire || isReadBarrier(c)) && i.surveyedTerm.Load() != i.raft.CurrentTerm() {
		return raft.ErrNotLeader // in effect
	}
	return nil
}
