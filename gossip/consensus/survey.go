package consensus

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// A survey asks the other members for their status. It is how a node learns that it was removed. That matters most
// after a quorum recovery: if the lost majority returns, it can elect a leader, but must not grant anything.

// memberReply is one member's response to a survey.
type memberReply struct {
	responded     bool
	status        *nodeStatus // nil if the member gave no status, for example because its Raft is not running
	removalReason string      // set if the member rejects this node as removed
}

// removalNotice records that another member has rejected this node as removed.
type removalNotice struct {
	reason     string
	reportedBy raft.ServerID
	since      time.Time
}

// fetchMemberStatus returns the status of the member with this Raft id. It returns nil if gossip has no address for the
// member, if the member gives no status, or if the node at that address has another Raft id.
func (n *Node) fetchMemberStatus(ctx context.Context, id raft.ServerID) *nodeStatus {
	peerAddress := n.resolveMember(id)
	if peerAddress == "" {
		return nil
	}

	status, err := n.fetchStatus(ctx, peerAddress)
	if err != nil || status == nil || status.RaftID != string(id) {
		return nil
	}
	return status
}

// fetchStatus returns the status of the node at peerAddress, or nil if its Raft is not running. As a side effect, it
// caches the primary record, settings and removed nodes in that status, if they are newer than this node's.
func (n *Node) fetchStatus(ctx context.Context, peerAddress string) (*nodeStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()

	response, err := n.callPeer(ctx, peerAddress, rpcRequest{Method: methodStatus})
	if response.Status != nil {
		n.mergeRecords(response.Status.coreRecords)
	}
	return response.Status, err
}

// surveyMembers asks the other members for their status in parallel, and returns their replies. If a member answers
// that this node was removed from the cluster, that is stored in inst.removalNotice. If skipAlive is true, only the
// members that gossip does not show as alive are asked.
func (n *Node) surveyMembers(ctx context.Context, inst *raftInstance, skipAlive bool) map[raft.ServerID]memberReply {
	members := n.opts.Members()
	replies := map[raft.ServerID]memberReply{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, server := range inst.servers() {
		if server.ID == n.id || skipAlive && isAliveInGossip(members, server.ID) {
			continue
		}
		wg.Go(func() {
			reply := n.queryMember(ctx, server)
			mu.Lock()
			defer mu.Unlock()
			replies[server.ID] = reply
		})
	}
	wg.Wait()

	n.updateRemovalNotice(inst, replies)
	return replies
}

// updateRemovalNotice updates inst.removalNotice from the members' replies to a status request. The notice records that
// a member rejects this node as removed from the cluster. It is cleared if that member has now replied with its status.
// It is set if there is no notice, and one of the replies is such a rejection.
func (n *Node) updateRemovalNotice(inst *raftInstance, replies map[raft.ServerID]memberReply) {
	if notice := inst.removalNotice.Load(); notice != nil && replies[notice.reportedBy].status != nil {
		inst.removalNotice.Store(nil)
	}

	for id, reply := range replies {
		if reply.removalReason == "" {
			continue
		}
		notice := &removalNotice{reason: reply.removalReason, reportedBy: id, since: time.Now()}
		if inst.removalNotice.CompareAndSwap(nil, notice) {
			n.log.Warn("this node was removed from the cluster and no longer participates",
				"by", id, "reason", reply.removalReason)
		}
	}
}

// queryMember asks one member for its status, at its address from gossip or else from the Raft configuration. A member
// that answers with an error message still counts as having responded.
func (n *Node) queryMember(ctx context.Context, server raft.Server) memberReply {
	_, configuredAddress := splitAddress(server.Address)
	status, err := n.fetchStatus(ctx, cmp.Or(n.resolveMember(server.ID), configuredAddress))

	var rejection peerError
	rejected := errors.As(err, &rejection)
	switch {
	case rejected && errors.Is(err, model.ErrRemoved):
		return memberReply{responded: true, removalReason: rejection.Answer()}
	case err != nil:
		return memberReply{responded: rejected}
	case status != nil && status.RaftID != string(server.ID): // the node has a new Raft id, or is another node
		return memberReply{responded: status.Name == nameOf(server.ID)}
	}
	return memberReply{responded: true, status: status}
}

// surveyAsLeader asks all members for their status (a survey), and returns the delay until it should be called again.
//
// The survey succeeds if a quorum responds, and no member rejects this node as removed. Only after a successful survey
// in its term may a leader grant leases. The replies are then also used to learn the current time, and to record the
// oldest protocol version among the members.
//
// If the cluster was re-formed after a loss of quorum, the nodes that were removed as lost could return and elect a
// leader among themselves. The survey keeps that leader from granting leases.
func (n *Node) surveyAsLeader(ctx context.Context, inst *raftInstance) time.Duration {
	term := inst.leaderTerm.Load()
	replies := n.surveyMembers(ctx, inst, false)
	if inst.removalNotice.Load() != nil {
		return memberUpkeepInterval
	}
	if !n.quorumResponded(inst, replies) {
		return 0
	}

	readings := []*clockReading{inst.machine.readClock(inst.wallClock())}
	for _, reply := range replies {
		if reply.status != nil && reply.status.Clock != nil {
			readings = append(readings, reply.status.Clock)
		}
	}
	if inst.surveyedTerm.Load() != term {
		inst.machine.syncClock(readings)
	}

	n.recordOldestProtocol(ctx, inst, replies)
	inst.surveyedTerm.Store(term)

	for _, reply := range replies {
		if !reply.responded {
			return memberUpkeepInterval
		}
	}
	return recordSyncInterval
}

// quorumResponded reports whether a majority of the voters responded when this node asked them for their status. This
// node counts as having responded.
func (n *Node) quorumResponded(inst *raftInstance, replies map[raft.ServerID]memberReply) bool {
	var voters, responded int
	for _, server := range inst.servers() {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if server.ID == n.id || replies[server.ID].responded {
			responded++
		}
	}
	return responded >= quorumSize(voters)
}

// checkMayPropose returns an error if this leader must not commit the command. A leader that was removed from the
// cluster may only release leases. A leader learns of its removal by asking the other members for their status (a
// survey). So until it has made a survey in this term, it must not grant a lease or answer a Node.ReadBarrier.
func (inst *raftInstance) checkMayPropose(cmd command) error {
	if notice := inst.removalNotice.Load(); notice != nil && cmd.Op != opRelease {
		return errors.New(notice.reason)
	}

	needsSurvey := cmd.Op == opAcquire || isReadBarrier(cmd)
	if needsSurvey && inst.surveyedTerm.Load() != inst.raft.CurrentTerm() {
		return raft.ErrNotLeader // for these commands, this node does not count as the leader yet
	}
	return nil
}
