package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// remoteOperations are the operations that another node may ask for. All that
// concern a lease name the asker as its holder, so each acts for itself alone.
var remoteOperations = []op{opAcquire, opRenew, opEnterCritical, opRelease, opAdopt, opPause, opResume, opAck, opAccept, opRemove, opSetPrimary, opUpdatePrimary, opConfigure, opCountLoss, opAckLoss}

// Handle answers another sidecar. caller is the name in its certificate. An
// error means that the question was not one, or not allowed.
func (n *Node) Handle(ctx context.Context, caller string, body []byte) ([]byte, error) {
	if caller == "" {
		return nil, errors.New("lease request without an authenticated name")
	}
	if len(body) > maxBodyBytes {
		return nil, fmt.Errorf("lease request of %d bytes, at most %d", len(body), maxBodyBytes)
	}
	var q rpcRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("read lease request: %w", err)
	}
	if q.Cluster != n.opts.Cluster {
		return nil, fmt.Errorf("lease request for cluster %q, expected %q", truncateText(q.Cluster), n.opts.Cluster)
	}
	// One that is kept out still hears of the primary: load balancers go by it there.
	listens := q.Method == methodStatus || q.Command != nil && isReadBarrier(*q.Command)
	if err := n.checkPeerRelease(caller, q.ProtocolVersion < protocolDocument); err != nil && !listens {
		return nil, err
	}
	r, err := n.handleRequest(ctx, caller, q)
	if err != nil {
		return nil, err
	}
	return json.Marshal(r)
}

func (n *Node) handleRequest(ctx context.Context, caller string, q rpcRequest) (rpcResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	inst, done := n.instance()
	defer done()
	switch {
	case q.Method == methodCommand && q.Command != nil:
		if !slices.Contains(remoteOperations, q.Command.Op) || q.Command.Node != caller {
			return rpcResponse{}, fmt.Errorf("lease request %q from %s not allowed", q.Command.Op, caller)
		}
	case q.Method == methodRelay && q.Command != nil:
		if !mayBeRelayed(*q.Command) || q.Command.Node != caller {
			return rpcResponse{}, fmt.Errorf("lease request %q from %s cannot be relayed", q.Command.Op, caller)
		}
	case q.Method == methodRelayed && q.Command != nil:
		if !mayBeRelayed(*q.Command) {
			return rpcResponse{}, fmt.Errorf("lease request %q from %s cannot be relayed", q.Command.Op, caller)
		}
	case q.Method == methodJoin && q.Join != nil:
		if nameOf(raft.ServerID(q.Join.RaftID)) != caller {
			return rpcResponse{}, fmt.Errorf("%s asks to join as %q", caller, truncateText(q.Join.RaftID))
		}
	case q.Method != methodStatus:
		return rpcResponse{}, fmt.Errorf("unknown lease request %q", truncateText(q.Method))
	}
	if inst == nil {
		return rpcResponse{Error: "Raft is not running on " + n.opts.Name, NotLeader: true}, nil
	}
	if q.Method == methodStatus {
		return rpcResponse{Status: n.status(inst)}, nil
	}
	if inst.raft.State() != raft.Leader {
		if leader := inst.leaderAddress(); q.Method == methodRelay && leader != "" {
			return n.forward(ctx, leader, q.Command), nil
		}
		return rpcResponse{NotLeader: true, Leader: inst.leaderAddress()}, nil
	}
	if q.Method == methodJoin {
		return n.handleJoin(ctx, inst, *q.Join), nil
	}
	for _, name := range []string{caller, q.Command.Node} {
		if !inst.hasMember(name) {
			return rpcResponse{Error: truncateText(name) + " is not a cluster member"}, nil
		}
	}
	var at submitState
	a, err := n.commitAsLeader(ctx, inst, *q.Command, &at)
	switch {
	case errors.Is(err, raft.ErrNotLeader):
		return rpcResponse{NotLeader: true, Leader: inst.leaderAddress()}, nil
	case errors.Is(err, errUnknownOutcome):
		return rpcResponse{Unknown: err.Error()}, nil
	case err != nil:
		return rpcResponse{Error: err.Error()}, nil
	}
	return rpcResponse{Result: &a}, nil
}

// status describes this node.
func (n *Node) status(inst *raftInstance) *nodeStatus {
	own := inst.machine.records()
	own.Removed = n.removed.all()
	var means []string
	if m := n.resolvedJoin.Load(); m != nil {
		means = *m
	}
	return &nodeStatus{
		ResolvedJoin: means, Clock: inst.machine.readClock(inst.wallClock()),
		Name: n.opts.Name, Cluster: n.opts.Cluster, ClusterID: inst.machine.clusterID(),
		RaftID: string(n.id), PeerAddress: n.opts.PeerAddress, Join: slices.Compact(slices.Sorted(slices.Values(n.opts.Join))),
		Empty: inst.isEmpty(), Leader: inst.leaderAddress(), LastIndex: inst.raft.LastIndex(), ProtocolVersion: n.opts.protocolVersion,
		coreRecords: own, LastTerm: inst.lastTerm(), Recovering: n.recovering.Load(),
	}
}

// handleJoin adds a node that asks for it, without a vote, if gossip knows exactly
// that incarnation of it: of two nodes with one name only one gets in.
func (n *Node) handleJoin(ctx context.Context, inst *raftInstance, j joinRequest) rpcResponse {
	known := slices.ContainsFunc(n.opts.Members(), func(m Member) bool {
		return m.Alive && m.RaftID == j.RaftID && m.PeerAddress == j.PeerAddress
	})
	if !known {
		return rpcResponse{Error: "gossip has not announced the node's Raft id yet"}
	}
	id := raft.ServerID(j.RaftID)
	servers := inst.servers()
	if len(servers) == 0 {
		return rpcResponse{Error: "the Raft cluster has no members yet"}
	}
	if slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id }) {
		return rpcResponse{}
	}
	err := inst.changeMembership(ctx, func(prev uint64, d time.Duration) raft.IndexFuture {
		return inst.raft.AddNonvoter(id, addressOf(id, j.PeerAddress), prev, d)
	})
	if err != nil {
		return rpcResponse{Error: err.Error()}
	}
	n.log.Info("raft member added", "member", j.RaftID, "voter", false)
	return rpcResponse{}
}

// changeMembership makes one change of the membership, relative to the newest
// configuration that this node has applied.
func (i *raftInstance) changeMembership(ctx context.Context, do func(prev uint64, timeout time.Duration) raft.IndexFuture) error {
	i.membershipMu.Lock()
	defer i.membershipMu.Unlock()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return i.await(ctx, do(i.machine.lastConfigIndex(), enqueueTimeout))
}
