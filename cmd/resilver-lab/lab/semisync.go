package lab

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/admin"
)

// WaitLossless waits until all replicas take part in managed semi-sync, and a failover would lose nothing.
func (n *Node) WaitLossless(ctx context.Context, within time.Duration) error {
	return WaitFor(ctx, within, "readiness for a lossless failover", func(ctx context.Context) (bool, string) {
		status, err := n.Status(ctx)
		complete := status.SemiSync.Is(admin.SemiSyncProtected) && len(status.SemiSync.Replicas) == len(status.Nodes)-1
		lossless := status.Failover != nil && status.Failover.Lossless
		return complete && lossless, fmt.Sprintf("%+v, %+v, %v", status.SemiSync, status.Failover, err)
	})
}
