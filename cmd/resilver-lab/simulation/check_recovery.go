//go:build simulation

package simulation

import (
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// recoveryTimeout covers a few rebuilds in a row, with their cooldowns.
const recoveryTimeout = 6 * time.Minute

// AwaitHealthy waits until the cluster is healthy and every status says so. It returns the primary.
func (c *Cluster) AwaitHealthy() *Node {
	c.Await("the cluster is healthy", recoveryTimeout, func() string {
		if reason := c.whyNotHealthy(); reason != "" {
			return reason
		}
		return c.whyNotProtected()
	})
	return c.Primary()
}

// AwaitNewPrimary waits until clients commit on another server than former, and returns its node.
func (c *Cluster) AwaitNewPrimary(former *Node, timeout time.Duration) *Node {
	began := machine.Now()
	c.Await("clients commit on a new primary", timeout, func() string {
		if primary := c.Primary(); primary == former || primary.lastCommitAt.Before(began) {
			return "they do not"
		}
		return ""
	})
	return c.Primary()
}

// SkipDataCheck lets a scenario end while the servers differ.
func (c *Cluster) SkipDataCheck() { c.skipsDataCheck = true }

// whyNotHealthy returns "" if all replicas replicate from the primary, and every sidecar says that they are healthy.
func (c *Cluster) whyNotHealthy() string {
	primary := c.Primary()
	for _, n := range c.Nodes {
		st, up := n.Server()
		switch {
		case !up || !n.Mysqld.Running():
			return "mysqld on " + n.Name + " is down"
		case st.Offline:
			return n.Name + " is offline"
		case c.VirtualIP && n.HasVirtualIP() != (n == primary):
			return "the virtual IP is not on the primary " + primary.Name + " alone"
		case n.HasEnabledEvent() != (n == primary):
			return "the event is not enabled on the primary " + primary.Name + " alone"
		case n == primary && (!st.Writable || st.Channel != nil):
			return "the primary " + n.Name + " is read-only or has a source"
		case n == primary:
		case n.Source() != primary || !st.Channel.Connected || !st.Channel.ApplierRunning:
			return n.Name + " does not replicate from the primary " + primary.Name
		}
	}
	if len(c.clients.writes) > 0 && !c.clients.stopped && machine.Now().Sub(primary.lastCommitAt) > 2*time.Second {
		return "clients cannot commit on " + primary.Name
	}

	for _, n := range c.Members {
		switch {
		case n.status == nil || machine.Now().Sub(n.statusAt) > 5*time.Second:
			return "the sidecar on " + n.Name + " does not answer"
		case !c.saysHealthy(*n.status):
			return "the status on " + n.Name + " is: " + n.status.Verdict.Summary
		case n.status.Lease != nil:
			return n.status.Lease.Holder + " holds the rebuild lease"
		}
	}
	return c.whyThreadsAreHeld()
}

// saysHealthy reports whether a status has no complaint, apart from those that no recovery can end.
func (c *Cluster) saysHealthy(status admin.Status) bool {
	status.RecentFailovers = nil // an operator has to take note of a loss
	status.Nodes = slices.Clone(status.Nodes)
	for i, shown := range status.Nodes {
		if shown.Health == state.HealthHealthy && shown.Reason == state.CrashLoop { // this warning lasts for ten minutes
			status.Nodes[i] = admin.NodeStatus{Name: shown.Name, Role: shown.Role, Health: shown.Health}
		}
	}
	if c.needsOnlyAcknowledger() {
		status.Failover = nil // no replica would be left to acknowledge
	}
	return admin.VerdictOf(status).State == admin.ClusterHealthy
}

// needsOnlyAcknowledger reports whether commits block without the one replica that can acknowledge them.
func (c *Cluster) needsOnlyAcknowledger() bool {
	return c.commitsNeedAReplica() && c.Servers-len(c.Replicas) < 3
}

// whyThreadsAreHeld returns "" if no sidecar says that it holds a replication thread.
func (c *Cluster) whyThreadsAreHeld() string {
	for _, n := range c.Nodes {
		if own := n.ownStatus(); own != nil && own.Rebuild == nil && own.ThreadHolders != (state.ThreadHolders{}) {
			return fmt.Sprintf("the sidecar on %s holds threads: %+v", n, own.ThreadHolders)
		}
	}
	return ""
}

// whyNotProtected returns "" if automatic failover and managed semi-sync are in effect, as far as they are configured.
func (c *Cluster) whyNotProtected() string {
	status := c.Primary().status
	switch {
	case status == nil:
		return "the primary's sidecar does not answer"
	case c.Failover && status.FailoverSeconds == nil:
		return "automatic failover is not active"
	case c.isManaged() && !status.SemiSync.Is(admin.SemiSyncProtected):
		return "writes are not protected"
	case c.Failover && c.SemiSync == OptionFiles && !c.Primary().hasSemiSyncOn():
		return "semi-sync has not followed the primary role"
	}
	return ""
}

// checkData stops the clients, and checks that all servers end with the same rows, among them the acknowledged ones.
func (c *Cluster) checkData() {
	c.clients.stopped = true
	primary := c.Primary()
	c.Sleep(time.Second)
	c.Await("the replicas have the primary's rows", recoveryTimeout, func() string {
		for _, n := range c.Nodes {
			if n.server == nil || primary.server == nil || !slices.Equal(n.server.Rows(), primary.server.Rows()) {
				return n.Name + " differs from " + primary.Name
			}
		}
		return ""
	})
	if c.Ended() {
		return
	}
	primary.checkHasAcknowledgedWrites()
	c.checkLossIsReported()
	c.checkNoRowIsDestroyed()
	if c.Backups {
		c.checkArchive()
	}
}

// checkLossIsReported checks that no acknowledged write is gone while the status denies it.
func (c *Cluster) checkLossIsReported() {
	primary := c.Primary()
	lost := slices.IndexFunc(c.clients.writes, func(w write) bool { return !primary.server.HasRow(w.id) })
	if lost < 0 {
		return
	}

	w := c.clients.writes[lost]
	c.Await("the status reports a loss", statusLag, func() string {
		if slices.ContainsFunc(primary.status.RecentFailovers, func(f admin.RecentFailover) bool { return f.DataLoss != state.LossNone }) {
			return ""
		}
		return fmt.Sprintf("it does not, although row %d, which %s acknowledged at %.3f, is lost because %s",
			w.id, w.on, w.at.Sub(c.trace.began).Seconds(), w.mayBeLost)
	})
}
