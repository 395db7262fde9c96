package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

// The methods of an rpcRequest. Requests and responses are JSON, and are sent over the mutual TLS port.
const (
	methodCommand = "command" // commit the sender's command; only the leader can
	methodRelay   = "relay"   // commit the sender's command, or forward it to the leader
	methodRelayed = "relayed" // commit a command that the sender forwards for another member; only the leader can
	methodStatus  = "status"  // return the receiver's nodeStatus
	methodJoin    = "join"    // add the sender to the cluster; only the leader can
)

// maxBodyBytes limits the size of a request or response.
const maxBodyBytes = 1 << 20

// remoteOperations are the operations that another node may request. Those that concern a lease treat the sender as
// the holder, so a node can act only for itself.
var remoteOperations = []op{
	opAcquire, opRenew, opEnterCritical, opRelease, opPause, opResume, opAck, opAccept, opRemove, opBackups,
	opSetPrimary, opUpdatePrimary, opConfigure, opCountLoss, opAckLoss, opBeginRestore, opCancelRestore, opCompleteRestore,
}

// rpcRequest is a request from one sidecar to another.
type rpcRequest struct {
	Method  string `json:"ask"`
	Cluster string `json:"cluster"`
	// ProtocolVersion is the sender's. Legacy releases do not send it.
	ProtocolVersion int          `json:"edition,omitempty"`
	Command         *command     `json:"command,omitempty"`
	Join            *joinRequest `json:"join,omitempty"`
}

// joinRequest identifies a node that wants to become a member.
type joinRequest struct {
	RaftID      string `json:"raft_id"`
	PeerAddress string `json:"peer_address"`
}

// rpcResponse is the response to an rpcRequest.
type rpcResponse struct {
	Result *commandResult `json:"answer,omitempty"`
	Status *nodeStatus    `json:"status,omitempty"`
	// NotLeader means that the receiver did nothing, because it is not the leader.
	NotLeader bool `json:"not_leader,omitempty"`
	// Leader accompanies NotLeader. It is the leader's peer address, if the receiver knows it.
	Leader string `json:"leader,omitempty"`
	// UnknownOutcome is an error after which the command may still be committed.
	UnknownOutcome string `json:"unknown,omitempty"`
	Error          string `json:"error,omitempty"`
}

// nodeStatus is what a node reports about itself. Other nodes need it to bootstrap a cluster and to lead it.
type nodeStatus struct {
	Name        string   `json:"name"`
	Cluster     string   `json:"cluster"`
	ClusterID   string   `json:"cluster_id"`
	RaftID      string   `json:"raft_id"`
	PeerAddress string   `json:"peer_address"`
	Join        []string `json:"join"` // sorted
	// ResolvedJoin has the names of the nodes in Join. It is empty until the node has found all of them.
	ResolvedJoin []string `json:"means,omitempty"`
	// Empty means that the node has no Raft state.
	Empty           bool   `json:"empty"`
	Leader          string `json:"leader"` // peer address
	LastIndex       uint64 `json:"last_index"`
	ProtocolVersion int    `json:"edition,omitempty"`
	// coreRecords has the primary and the settings from the node's own log, and all removals that it knows.
	coreRecords
	Clock *clockReading `json:"count,omitempty"`
	// LastTerm is the term of the node's last log entry. A quorum recovery uses it to find the newest log.
	LastTerm uint64 `json:"last_term,omitempty"`
	// Recovering means that the node is performing a quorum recovery.
	Recovering bool `json:"founding,omitempty"`
}

// peerError is an error from Options.Call that the peer itself returned, as opposed to a network error.
type peerError interface {
	// Answer returns the peer's message.
	Answer() string
}

// callPeer sends one request to the sidecar at peerAddress, and returns the response. If that sidecar answers that this
// node was removed from the cluster, its message is stored in n.removalReason. A successful call clears that message.
func (n *Node) callPeer(ctx context.Context, peerAddress string, req rpcRequest) (rpcResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	req.Cluster = n.opts.Cluster
	req.ProtocolVersion = n.opts.protocolVersion
	requestBody, err := json.Marshal(req)
	if err != nil {
		return rpcResponse{}, fmt.Errorf("encode request: %w", err)
	}

	responseBody, err := n.opts.Call(ctx, peerAddress, requestBody)
	if err != nil {
		var rejection peerError
		if errors.Is(err, model.ErrRemoved) && errors.As(err, &rejection) {
			n.removalReason.Store(new(rejection.Answer()))
		}
		return rpcResponse{}, fmt.Errorf("ask %s: %w", peerAddress, err)
	}
	n.removalReason.Store(nil)

	if len(responseBody) > maxBodyBytes {
		return rpcResponse{}, fmt.Errorf("ask %s: response of %d bytes is too large", peerAddress, len(responseBody))
	}
	var response rpcResponse
	if err := json.Unmarshal(responseBody, &response); err != nil {
		return rpcResponse{}, fmt.Errorf("read response from %s: %w", peerAddress, err)
	}
	return response, nil
}

// Handle serves a request from another sidecar. caller is the node name in that sidecar's certificate. An error means
// that the request was malformed or not allowed.
func (n *Node) Handle(ctx context.Context, caller string, body []byte) ([]byte, error) {
	if caller == "" {
		return nil, errors.New("lease request without an authenticated name")
	}
	if len(body) > maxBodyBytes {
		return nil, fmt.Errorf("lease request of %d bytes, at most %d", len(body), maxBodyBytes)
	}
	var req rpcRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, fmt.Errorf("read lease request: %w", err)
	}
	if req.Cluster != n.opts.Cluster {
		return nil, fmt.Errorf("lease request for cluster %q, expected %q", truncateText(req.Cluster), n.opts.Cluster)
	}

	// A sidecar whose release is too old for the cluster is rejected. It may still read the primary record, because
	// load balancers ask that sidecar which node is the primary.
	readOnly := req.Method == methodStatus || req.Command != nil && isReadBarrier(*req.Command)
	err := n.checkPeerRelease(caller, req.ProtocolVersion)
	if err != nil && !readOnly {
		return nil, err
	}
	if err := authorizeRequest(caller, req); err != nil {
		return nil, err
	}

	return json.Marshal(n.handleRequest(ctx, caller, req))
}

// authorizeRequest returns an error if the request is incomplete, or if the caller may not make it.
func authorizeRequest(caller string, req rpcRequest) error {
	cmd := req.Command
	switch {
	case req.Method == methodCommand && cmd != nil:
		if !slices.Contains(remoteOperations, cmd.Op) || cmd.Node != caller {
			return fmt.Errorf("lease request %q from %s not allowed", cmd.Op, caller)
		}
	case req.Method == methodRelay && cmd != nil:
		if !mayBeRelayed(*cmd) || cmd.Node != caller {
			return fmt.Errorf("lease request %q from %s cannot be relayed", cmd.Op, caller)
		}
	case req.Method == methodRelayed && cmd != nil:
		if !mayBeRelayed(*cmd) {
			return fmt.Errorf("lease request %q from %s cannot be relayed", cmd.Op, caller)
		}
	case req.Method == methodJoin && req.Join != nil:
		if nameOf(raft.ServerID(req.Join.RaftID)) != caller {
			return fmt.Errorf("%s asks to join as %q", caller, truncateText(req.Join.RaftID))
		}
	case req.Method != methodStatus:
		return fmt.Errorf("unknown lease request %q", truncateText(req.Method))
	}
	return nil
}

// handleRequest executes a request that authorizeRequest has accepted.
func (n *Node) handleRequest(ctx context.Context, caller string, req rpcRequest) rpcResponse {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	inst, done := n.instance()
	defer done()

	if inst == nil {
		return rpcResponse{Error: "Raft is not running on " + n.opts.Name, NotLeader: true}
	}
	if req.Method == methodStatus {
		return rpcResponse{Status: n.status(inst)}
	}
	if inst.raft.State() != raft.Leader {
		leader := inst.leaderAddress()
		if req.Method == methodRelay && leader != "" {
			return n.forward(ctx, leader, req.Command)
		}
		return rpcResponse{NotLeader: true, Leader: inst.leaderAddress()}
	}

	if req.Method == methodJoin {
		return n.handleJoin(ctx, inst, *req.Join)
	}
	return n.handleCommand(ctx, inst, caller, *req.Command)
}

// handleCommand commits another member's command. It runs on the leader. cmd.Node names the member that issued the
// command. The caller is the same member, or one that forwarded the command for it. Both must belong to the cluster.
func (n *Node) handleCommand(ctx context.Context, inst *raftInstance, caller string, cmd command) rpcResponse {
	for _, name := range []string{caller, cmd.Node} {
		if !inst.hasMember(name) {
			return rpcResponse{Error: truncateText(name) + " is not a cluster member"}
		}
	}

	result, err := n.commitAsLeader(ctx, inst, cmd, &submitState{})
	switch {
	case errors.Is(err, raft.ErrNotLeader):
		return rpcResponse{NotLeader: true, Leader: inst.leaderAddress()}
	case errors.Is(err, errUnknownOutcome):
		return rpcResponse{UnknownOutcome: err.Error()}
	case err != nil:
		return rpcResponse{Error: err.Error()}
	}
	return rpcResponse{Result: &result}
}

// handleJoin adds a node to the cluster as a non-voter. Gossip must show a live member with exactly that Raft id and
// address, so that only one of two nodes with the same name can join.
func (n *Node) handleJoin(ctx context.Context, inst *raftInstance, join joinRequest) rpcResponse {
	knownToGossip := slices.ContainsFunc(n.opts.Members(), func(m Member) bool {
		return m.Alive && m.RaftID == join.RaftID && m.PeerAddress == join.PeerAddress
	})
	if !knownToGossip {
		return rpcResponse{Error: "gossip has not announced the node's Raft id yet"}
	}

	id := raft.ServerID(join.RaftID)
	servers := inst.servers()
	if len(servers) == 0 {
		return rpcResponse{Error: "the Raft cluster has no members yet"}
	}
	if containsServer(servers, id) {
		return rpcResponse{}
	}

	err := inst.changeMembership(ctx, func(prevIndex uint64, timeout time.Duration) raft.IndexFuture {
		return inst.raft.AddNonvoter(id, addressOf(id, join.PeerAddress), prevIndex, timeout)
	})
	if err != nil {
		return rpcResponse{Error: err.Error()}
	}
	n.log.Info("raft member added", "member", join.RaftID, "voter", false)
	return rpcResponse{}
}

// status returns what this node reports about itself to other sidecars.
func (n *Node) status(inst *raftInstance) *nodeStatus {
	records := inst.machine.records()
	records.Removed = n.removed.all()

	var resolvedJoin []string
	if names := n.resolvedJoin.Load(); names != nil {
		resolvedJoin = *names
	}

	return &nodeStatus{
		ResolvedJoin:    resolvedJoin,
		Clock:           inst.machine.readClock(inst.wallClock()),
		Name:            n.opts.Name,
		Cluster:         n.opts.Cluster,
		ClusterID:       inst.machine.clusterID(),
		RaftID:          string(n.id),
		PeerAddress:     n.opts.PeerAddress,
		Join:            slices.Compact(slices.Sorted(slices.Values(n.opts.Join))),
		Empty:           inst.isEmpty(),
		Leader:          inst.leaderAddress(),
		LastIndex:       inst.raft.LastIndex(),
		ProtocolVersion: n.opts.protocolVersion,
		coreRecords:     records,
		LastTerm:        inst.lastTerm(),
		Recovering:      n.recovering.Load(),
	}
}
