package lease

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog"
)

// Remove takes a node out of the group, and everything that was certified for it. Key
// is the gossip key from then on. A removal without a node changes the key alone.
func (n *Node) Remove(ctx context.Context, r watchdog.Removal, key string) error {
	return n.operate(ctx, "remove "+r.Node, command{Op: opRemove, Removed: []removal{{Removal: r, Key: key}}})
}

// drop takes all incarnations of a node off the configuration; the leader does it.
func (i *instance) drop(ctx context.Context, node string) error {
	for _, s := range i.servers() {
		if nameOf(s.ID) != node {
			continue
		}
		err := i.change(ctx, func(prev uint64, d time.Duration) raft.IndexFuture { return i.raft.RemoveServer(s.ID, prev, d) })
		if err != nil {
			return fmt.Errorf("%w: %s is still in raft's configuration: %w", errUnknownOutcome, node, err)
		}
	}
	return nil
}
