package consensus

import (
	"context"
	"time"
)

// heartbeatsPerElection is how many heartbeat timeouts an election may take, counted from the last contact with the old
// leader. Raft needs up to three to notice that a leader is gone.
const heartbeatsPerElection = 4

// AwaitElection waits for a Raft leader if this node has just started or has just lost contact with one, and then
// catches up with that leader. It returns at once if there is a quorum, or if there has been none for longer than an
// election takes.
func (n *Node) AwaitElection(ctx context.Context) {
	cluster := n.State()
	if cluster.Quorum {
		return
	}

	deadline := cluster.LeaderLastSeen.Add(heartbeatsPerElection * n.opts.Heartbeat)
	for time.Now().Before(deadline) && sleep(ctx, retryMin) {
		if n.State().Quorum && n.CatchUp(ctx) {
			return
		}
	}
}
