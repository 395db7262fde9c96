//go:build simulation

package simulation

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// This file checks the invariants of package semisync, by comparing the servers with the semi-sync line of the status.

// pollTimeout is how long the sidecars get to confirm a violation. A healthy one needs no time at all.
const pollTimeout = 100 * time.Millisecond

// semiSyncWatch is what checkSemiSync remembers.
type semiSyncWatch struct {
	polling bool
	// dismissed is the last violation that the sidecars have not confirmed, and dismissedFor the status that suggested it.
	dismissed    string
	dismissedFor *admin.Status
}

// checkSemiSync looks for a violation in the primary's last status. That may be outdated, so all sidecars are then asked.
func (c *Cluster) checkSemiSync() {
	primary, w := c.Primary(), &c.semiSyncWatch
	st, _ := primary.Server()
	if !st.Writable || !primary.Mysqld.Running() || len(c.clients.writes) == 0 {
		return
	}
	// Fencing turns semi-sync off while SET read_only waits for commits, and already blocks new ones.
	if c.SemiSync == Strict && st.RequiredAcks == 0 && primary.lastCommitAt.Sub(primary.semiSyncAt) > watchInterval {
		c.Failf("%s commits without a replica in strict mode", primary)
	}

	violation := c.findSemiSyncViolation(primary.status)
	if violation == "" || w.polling || violation == w.dismissed && primary.status == w.dismissedFor {
		return
	}
	*w = semiSyncWatch{polling: true, dismissed: violation, dismissedFor: primary.status}
	machine.After(0, func() {
		if c.sidecarsConfirm(violation) {
			c.Failf("%s", violation)
		}
		w.polling = false
	})
}

// sidecarsConfirm reports whether a quorum answers, and every answer shows the violation. One sidecar alone may not
// have applied the latest Raft entry.
func (c *Cluster) sidecarsConfirm(violation string) bool {
	var asking sync.WaitGroup
	var answers []string
	for _, n := range c.Members {
		if !n.Sidecar.Running() {
			continue
		}
		p := n.Spawn([]string{"status"}, func(ctx context.Context) int {
			ctx, cancel := context.WithTimeout(ctx, pollTimeout)
			defer cancel()
			if status, err := n.fetchStatus(ctx); err == nil && status.Quorum {
				answers = append(answers, c.findSemiSyncViolation(status))
			}
			return 0
		})
		asking.Go(func() { p.Wait() })
	}
	asking.Wait()
	return len(answers) > len(c.Members)/2 && !slices.ContainsFunc(answers, func(answer string) bool { return answer != violation })
}

// findSemiSyncViolation returns how the primary and its replicas now contradict a status, or "". status may be nil.
func (c *Cluster) findSemiSyncViolation(status *admin.Status) string {
	primary := c.Primary()
	st, _ := primary.Server()
	if !st.Writable || status == nil || status.Writes == nil || status.Writes.Node != primary.Name {
		return ""
	}
	shown := status.SemiSync
	if shown == nil || shown.Is(admin.SemiSyncInactive) || shown.Mode == state.SemiSyncManual {
		return ""
	}

	if st.RequiredAcks < shown.Guaranteed && !st.WritesWait {
		return fmt.Sprintf("%s waits for %d replicas, but the status guarantees %d", primary, st.RequiredAcks, shown.Guaranteed)
	}
	for _, n := range c.Nodes {
		if n.Acknowledges(primary) && !slices.Contains(shown.Replicas, n.Name) && !slices.Contains(shown.Leaving, n.Name) {
			return fmt.Sprintf("%s acknowledges the commits of %s, but the status does not list it", n, primary)
		}
	}
	return ""
}

// Acknowledges reports whether this server has a semi-sync connection to source. Either end alone may still have one
// that the other has closed.
func (n *Node) Acknowledges(source *Node) bool {
	own, _ := n.Server()
	theirs, _ := source.Server()
	serverID := uint32(slices.Index(n.c.Nodes, n) + 1) //nolint:gosec // a small number
	return n.Source() == source && own.Channel.Connected && own.Channel.Acknowledges && slices.Contains(theirs.SemiSyncClients, serverID)
}
