package consensus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

const (
	// callTimeout bounds one attempt at one node.
	callTimeout = 5 * time.Second
	retryMin    = 100 * time.Millisecond
	retryMax    = time.Second
	// stuckTransferTimeout is how long a leader may refuse everything because of a
	// leadership transfer that never ends, before raft is restarted.
	stuckTransferTimeout = 10 * time.Second
)

// errNotLeader says that nothing was done.
var errNotLeader = errors.New("not the Raft leader")

// submitState remembers, over the tries of one command, where the leader was said
// to be, and whether any try may have been committed.
type submitState struct {
	leaderHint     string // peer address
	peerIndex      int
	maybeCommitted bool
	// relayRefused makes the remaining tries go to the leader directly. The relay may be down or an older release.
	relayRefused      bool
	transferBlockedAt time.Time // since when a transfer of leadership stands in the way
}

// submit has a command committed, and returns the leader's answer. It tries
// until ctx ends, with the same request id, so that a try whose answer was
// lost is answered by the next. The error is then model.ErrNoQuorum; unsure
// says whether the command may yet be committed.
func (n *Node) submit(ctx context.Context, c command) (a commandResult, unsure bool, err error) {
	c = n.fillHeader(c)
	var at submitState
	pause := retryMin
	for {
		a, err = n.submitOnce(ctx, c, &at)
		if err == nil && a.Code == codeInvalid { // which no caller can act on
			return a, false, fmt.Errorf("the Raft leader rejected the command: %s", a.Reason)
		}
		if err == nil {
			return a, false, nil
		}
		at.maybeCommitted = at.maybeCommitted || errors.Is(err, errUnknownOutcome)
		if !sleep(ctx, pause) {
			return commandResult{}, at.maybeCommitted, fmt.Errorf("%w: %w", model.ErrNoQuorum, err)
		}
		pause = min(2*pause, retryMax)
	}
}

// fillHeader is a command of this node's, with an id of its own where it has none.
func (n *Node) fillHeader(c command) command {
	c.V, c.Node, c.RequestID = commandVersion, n.opts.Name, cmp.Or(c.RequestID, string(c.Op)+"/"+randomHex(8))
	return c
}

// propose has a command of the leader's own committed; ok says that it was, and did something.
func (n *Node) propose(ctx context.Context, inst *raftInstance, c command) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	a, err := inst.commit(ctx, n.fillHeader(c))
	if err != nil || a.Code != codeOK {
		n.log.Debug("lease command", "op", c.Op, "answer", a.Code, "err", err)
	}
	return err == nil && a.Code == codeOK
}

// submitOnce makes one attempt: here if this node leads, else at the leader it knows,
// else at the next member that is alive.
func (n *Node) submitOnce(ctx context.Context, c command, at *submitState) (commandResult, error) {
	inst, done := n.instance()
	target := ""
	if inst != nil {
		if inst.raft.State() == raft.Leader {
			defer done()
			a, err := n.commitAsLeader(ctx, inst, c, at)
			return a, err
		}
		target = inst.leaderAddress()
	}
	done()
	method := methodCommand
	if relay := n.relayFor(c); target == "" && relay != "" && !at.relayRefused {
		target, method = relay, methodRelay
	}
	if target == "" || target == n.opts.PeerAddress {
		target = at.leaderHint
	}
	if target == "" {
		target = n.nextLivePeer(at)
	}
	if target == "" {
		return commandResult{}, errors.New("no Raft leader known")
	}
	r, err := n.callPeer(ctx, target, rpcRequest{Method: method, Command: &c})
	if method == methodRelay && (err != nil || r.Result == nil) {
		at.relayRefused = true
	}
	switch {
	case err != nil:
		at.leaderHint = ""
		return commandResult{}, fmt.Errorf("%w: %w", errUnknownOutcome, err)
	case r.Result != nil:
		return *r.Result, nil
	case r.NotLeader:
		at.leaderHint = r.Leader
		return commandResult{}, errNotLeader
	case r.Unknown != "":
		return commandResult{}, fmt.Errorf("%w: %s", errUnknownOutcome, r.Unknown)
	}
	return commandResult{}, fmt.Errorf("ask the Raft leader: %s", r.Error)
}

// commitAsLeader proposes as the leader, and has raft restarted where an unfinished
// transfer of leadership blocks it for good.
func (n *Node) commitAsLeader(ctx context.Context, inst *raftInstance, c command, at *submitState) (commandResult, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := inst.checkMayPropose(c); err != nil {
		return commandResult{}, err
	}
	// The others reject a removed node at once, and would wait out an election timeout for a leader that is gone.
	// After a transfer, the commit fails and the caller turns to the new leader.
	if c.Op == opRemove && len(c.Removed) > 0 && c.Removed[0].Node == n.opts.Name {
		if err := n.YieldLeadership(ctx); err != nil {
			n.log.Warn("cannot transfer Raft leadership before this node's removal", "err", err)
		}
	}

	a, err := inst.commit(ctx, c)
	if err == nil && a.Code == codeOK && c.Op == opRemove {
		err = inst.removeServers(ctx, c.Removed[0].Node)
	}
	if err == nil && (isReadBarrier(c) || c.Op == opUpdatePrimary) {
		a.Primary = n.primary.Load()
	}
	if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		at.transferBlockedAt = time.Time{}
		return a, err
	}
	if at.transferBlockedAt.IsZero() {
		at.transferBlockedAt = time.Now()
	} else if time.Since(at.transferBlockedAt) > stuckTransferTimeout {
		inst.fail(errors.New("a Raft leadership transfer is stuck"))
	}
	return a, err
}

// leaderAddress is the host:port of the leader, empty where none is known.
func (i *raftInstance) leaderAddress() string {
	addr, _ := i.raft.LeaderWithID()
	_, hostPort := splitAddress(addr)
	return hostPort
}

// nextLivePeer takes the live members in turn.
func (n *Node) nextLivePeer(at *submitState) string {
	var peers []string
	for _, m := range n.opts.Members() {
		if m.Alive && m.Name != n.opts.Name && m.PeerAddress != "" {
			peers = append(peers, m.PeerAddress)
		}
	}
	if len(peers) == 0 {
		return ""
	}
	at.peerIndex++
	return peers[at.peerIndex%len(peers)]
}

// callPeer puts one question to one node.
func (n *Node) callPeer(ctx context.Context, peer string, q rpcRequest) (rpcResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	q.Cluster, q.ProtocolVersion = n.opts.Cluster, n.opts.protocolVersion
	body, err := json.Marshal(q)
	if err != nil {
		return rpcResponse{}, fmt.Errorf("encode request: %w", err)
	}
	b, err := n.opts.Call(ctx, peer, body)
	var said interface{ Answer() string }
	if errors.Is(err, model.ErrRemoved) && errors.As(err, &said) {
		n.removalReason.Store(new(said.Answer()))
	} else if err == nil {
		n.removalReason.Store(nil)
	}
	if err != nil {
		return rpcResponse{}, fmt.Errorf("ask %s: %w", peer, err)
	}
	var r rpcResponse
	if len(b) > maxBodyBytes {
		return rpcResponse{}, fmt.Errorf("ask %s: response of %d bytes is too large", peer, len(b))
	}
	if err := json.Unmarshal(b, &r); err != nil {
		return rpcResponse{}, fmt.Errorf("read response from %s: %w", peer, err)
	}
	return r, nil
}
