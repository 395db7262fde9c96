package consensus

import (
	"context"
	"time"
)

// If only the link between the primary and the Raft leader fails, the leader keeps its quorum and the primary keeps its
// lease, both through the third node. The primary must still be able to update its record. With two data nodes its
// commits would otherwise wait for the unreachable replica forever. So the third node relays for it.
//
// The leader trusts the relay to name the sender. That gives a member no new power, because it could become the leader.

// relayLifetime is how long a member is used as the relay after it last reported a leader.
const relayLifetime = 10 * time.Second

// relayPeer is a reachable member that knows the leader, while this node does not.
type relayPeer struct {
	address string
	seenAt  time.Time
}

// mayBeRelayed reports whether cmd may be sent to the leader through another member. That is allowed only for reading
// and updating the primary record. Other commands can wait until the network is restored.
func mayBeRelayed(cmd command) bool { return cmd.Op == opUpdatePrimary || isReadBarrier(cmd) }

// noteRelay remembers the member with this status as a relay, through which commands can reach the leader. It does so
// only if the member knows a leader other than this node. status may be nil.
func (n *Node) noteRelay(status *nodeStatus) {
	if status != nil && status.Leader != "" && status.Leader != n.opts.PeerAddress {
		n.relay.Store(&relayPeer{address: status.PeerAddress, seenAt: time.Now()})
	}
}

// relayFor returns the peer address of a member that can forward cmd to the leader. It returns "" if no member has
// recently reported a leader, or if cmd must not be relayed.
func (n *Node) relayFor(cmd command) string {
	relay := n.relay.Load()
	if relay == nil || time.Since(relay.seenAt) > relayLifetime || !mayBeRelayed(cmd) {
		return ""
	}
	return relay.address
}

// forward sends another member's command to the leader, and returns the leader's response.
func (n *Node) forward(ctx context.Context, leader string, cmd *command) rpcResponse {
	response, err := n.callPeer(ctx, leader, rpcRequest{Method: methodRelayed, Command: cmd})
	if err != nil {
		return rpcResponse{UnknownOutcome: err.Error()}
	}
	return response
}
