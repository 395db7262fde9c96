package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
)

const (
	// callTimeout limits one attempt at one node.
	callTimeout = 5 * time.Second
	// retryMin and retryMax bound the exponential backoff between attempts.
	retryMin = 100 * time.Millisecond
	retryMax = time.Second
	// operatorTimeout limits an operator's command, whose context may have no deadline.
	operatorTimeout = 30 * time.Second
	// applyTimeout limits the wait for this node to apply a committed command. That normally happens just after the
	// leader has applied it, or within twice Raft's CommitTimeout if the entry of announceCommit is lost.
	applyTimeout = 5 * time.Second
	// stuckTransferTimeout is how long an unfinished leadership transfer may block all commands before Raft is
	// restarted.
	stuckTransferTimeout = 10 * time.Second
)

// errNotLeader means that the node that was asked is not the leader, and did nothing.
var errNotLeader = errors.New("not the Raft leader")

// submitState is what submit remembers between the attempts for one command.
type submitState struct {
	leaderHint     string // the leader's peer address, according to the last response
	peerIndex      int    // the round-robin position of nextLivePeer
	maybeCommitted bool   // an earlier attempt may have been committed
	// avoidRelay is set when a call to the relay fails, for example because it is down or runs an older release. It is
	// cleared when a direct call fails, because the relay may be the only route to the leader.
	avoidRelay bool
	// transferBlockedAt is when a leadership transfer began to block the command, or zero.
	transferBlockedAt time.Time
}

// submit sends a command to the leader, and returns its result once it is committed. It retries with the same request
// id, so that a retry recovers a lost response. If ctx is cancelled first, the error wraps model.ErrNoQuorum, and
// maybeCommitted reports whether the command may still take effect.
func (n *Node) submit(ctx context.Context, cmd command) (result commandResult, maybeCommitted bool, err error) {
	cmd = n.fillHeader(cmd)
	var progress submitState
	backoff := retryMin
	for {
		result, err = n.submitOnce(ctx, cmd, &progress)
		if err == nil {
			if result.Code == codeInvalid { // no caller can handle this result, so it is an error
				return result, false, fmt.Errorf("the Raft leader rejected the command: %s", result.Reason)
			}
			return result, false, nil
		}

		if errors.Is(err, errUnknownOutcome) {
			progress.maybeCommitted = true
		}
		if !sleep(ctx, backoff) {
			return commandResult{}, progress.maybeCommitted, fmt.Errorf("%w: %w", model.ErrNoQuorum, err)
		}
		backoff = min(2*backoff, retryMax)
	}
}

// fillHeader sets the command's version and sender, and gives it a random request id if it has none.
func (n *Node) fillHeader(cmd command) command {
	cmd.Version = commandVersion
	cmd.Node = n.opts.Name
	cmd.RequestID = cmp.Or(cmd.RequestID, string(cmd.Op)+"/"+randomHex(8))
	return cmd
}

// submitOnce makes one attempt to commit a command: locally if this node is the leader, and otherwise on another node.
func (n *Node) submitOnce(ctx context.Context, cmd command, progress *submitState) (commandResult, error) {
	inst, done := n.instance()
	if inst != nil && inst.raft.State() == raft.Leader {
		defer done()
		return n.commitAsLeader(ctx, inst, cmd, progress)
	}

	knownLeader := ""
	if inst != nil {
		knownLeader = inst.leaderAddress()
	}
	done()
	return n.submitRemotely(ctx, cmd, knownLeader, progress)
}

// submitRemotely sends a command to one other node, preferably to the leader that Raft knows. Without such a leader, it
// tries a relay: a member that can forward the command to the leader. Failing that, it tries the leader named in the
// previous response, or else the next live member.
func (n *Node) submitRemotely(
	ctx context.Context, cmd command, knownLeader string, progress *submitState,
) (commandResult, error) {
	target := knownLeader
	method := methodCommand
	relay := n.relayFor(cmd)
	if target == "" && relay != "" && !progress.avoidRelay {
		target = relay
		method = methodRelay
	}
	if target == "" || target == n.opts.PeerAddress {
		target = progress.leaderHint
	}
	if target == "" {
		target = n.nextLivePeer(progress)
	}
	if target == "" {
		return commandResult{}, errors.New("no Raft leader known")
	}

	response, err := n.callPeer(ctx, target, rpcRequest{Method: method, Command: &cmd})
	switch {
	case err != nil:
		progress.leaderHint = ""
		progress.avoidRelay = method == methodRelay
		return commandResult{}, fmt.Errorf("%w: %w", errUnknownOutcome, err)
	case response.Result != nil:
		return *response.Result, nil
	case response.NotLeader:
		progress.leaderHint = response.Leader
		return commandResult{}, errNotLeader
	case response.UnknownOutcome != "":
		return commandResult{}, fmt.Errorf("%w: %s", errUnknownOutcome, response.UnknownOutcome)
	}
	return commandResult{}, fmt.Errorf("ask the Raft leader: %s", response.Error)
}

// nextLivePeer returns the peer address of another live member, in round-robin order, or "" if there is none.
func (n *Node) nextLivePeer(progress *submitState) string {
	var peers []string
	for _, member := range n.opts.Members() {
		if member.Alive && member.Name != n.opts.Name && member.PeerAddress != "" {
			peers = append(peers, member.PeerAddress)
		}
	}
	if len(peers) == 0 {
		return ""
	}

	progress.peerIndex++
	return peers[progress.peerIndex%len(peers)]
}

// commitAsLeader commits a command from this or another node, while this node is the leader. If the command removes a
// node from the cluster, it also removes that node from the Raft configuration.
func (n *Node) commitAsLeader(
	ctx context.Context, inst *raftInstance, cmd command, progress *submitState,
) (commandResult, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := inst.checkMayPropose(cmd); err != nil {
		return commandResult{}, err
	}

	// A leader that is to be removed transfers leadership first. Otherwise the other members would reject it at once,
	// and have no leader until their election timeout. After the transfer, the commit below fails, and the caller
	// retries with the new leader.
	removesSelf := cmd.Op == opRemove && len(cmd.Removed) > 0 && cmd.Removed[0].Node == n.opts.Name
	if removesSelf {
		if err := n.YieldLeadership(ctx); err != nil {
			n.log.Warn("cannot transfer Raft leadership before this node's removal", "err", err)
		}
	}

	result, err := inst.commit(ctx, cmd)
	if err == nil && result.Code == codeOK && cmd.Op == opRemove {
		err = inst.removeServers(ctx, cmd.Removed[0].Node)
	}
	if err == nil && (isReadBarrier(cmd) || cmd.Op == opUpdatePrimary) {
		result.Primary = n.primary.Load()
	}

	inst.failIfTransferStuck(err, progress)
	return result, err
}

// failIfTransferStuck makes Raft restart if a leadership transfer has blocked a command for longer than
// stuckTransferTimeout. commitErr is the error of the command's latest attempt.
func (inst *raftInstance) failIfTransferStuck(commitErr error, progress *submitState) {
	switch {
	case !errors.Is(commitErr, raft.ErrLeadershipTransferInProgress):
		progress.transferBlockedAt = time.Time{}
	case progress.transferBlockedAt.IsZero():
		progress.transferBlockedAt = time.Now()
	case time.Since(progress.transferBlockedAt) > stuckTransferTimeout:
		inst.fail(errors.New("a Raft leadership transfer is stuck"))
	}
}

// propose makes one attempt to commit a command that originates on the leader. It reports whether the command was
// committed with codeOK.
func (n *Node) propose(ctx context.Context, inst *raftInstance, cmd command) bool {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	result, err := inst.commit(ctx, n.fillHeader(cmd))
	if err != nil || result.Code != codeOK {
		n.log.Debug("lease command", "op", cmd.Op, "answer", result.Code, "err", err)
		return false
	}
	return true
}

// submitAndWait commits a command, and waits until this node's state reflects it, so that an operator's next query sees
// the change. It returns a *model.Refusal if a safety check refuses the command. It returns model.ErrStateChanged if
// the command was based on a state that has changed since (codeStale). Error messages begin with the text in action.
func (n *Node) submitAndWait(ctx context.Context, action string, cmd command) error {
	ctx, cancel := context.WithTimeout(ctx, operatorTimeout)
	defer cancel()

	result, _, err := n.submit(ctx, cmd)
	if err != nil {
		return fmt.Errorf("%s: %w", action, err)
	}
	if result.Refusal != nil {
		return result.Refusal
	}

	if result.Primary != nil {
		// The command has changed only the primary record. Do not wait for the log: clients may be waiting to write.
		n.mergeRecords(coreRecords{Primary: result.Primary})
	} else {
		n.awaitApplied(ctx, result.Index)
	}

	if result.Code == codeStale {
		return fmt.Errorf("%s: %w", action, model.ErrStateChanged)
	}
	return nil
}

// awaitApplied waits until this node has applied the log entry at index. It returns false if that takes longer than
// applyTimeout, or if ctx is cancelled.
func (n *Node) awaitApplied(ctx context.Context, index uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
	defer cancel()

	for {
		inst, done := n.instance()
		applied := inst != nil && inst.machine.appliedIndex() >= index
		done()
		if applied {
			return true
		}
		if !sleep(ctx, 10*time.Millisecond) {
			return false
		}
	}
}
