//go:build simulation

package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file checks that `resilver status` tells the truth, on every node and at all times.

// statusLag is how long ago a statement of the status must have been true: the age at which a report is outdated, and
// the time for which a slow network can hold it.
const statusLag = 15 * time.Second

// rejoinLag is how long a node that has returned may still be shown as unreachable. Gossip looks for it every 30 s.
const rejoinLag = 30*time.Second + statusLag

// watchStatus asks the node's sidecar for its status every few seconds, until the run ends.
func (n *Node) watchStatus() {
	for {
		time.Sleep(n.c.between(time.Second, 4*time.Second))
		if !n.Sidecar.Running() {
			continue
		}
		n.Spawn([]string{"status"}, func(ctx context.Context) int {
			asked := machine.Now()
			if status, err := n.fetchStatus(ctx); err == nil && machine.Now().Sub(asked) < time.Second {
				n.status, n.statusAt = status, asked
				n.checkStatus(status)
			}
			return 0
		}).Wait()
	}
}

func (n *Node) fetchStatus(ctx context.Context) (*admin.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	client, err := admin.Dial(n.adminSocket())
	if err != nil {
		return nil, err
	}
	text, err := client.Get(ctx, "status")
	if err != nil {
		return nil, err
	}
	n.c.checkNoSecret("the status of "+n.Name, string(text))
	status := &admin.Status{}
	return status, json.Unmarshal(text, status)
}

func (n *Node) checkStatus(status *admin.Status) {
	for _, other := range n.c.Nodes {
		other.checkServer()
	}
	n.c.leases.check(n, status)
	if slices.ContainsFunc(n.c.Members, (*Node).hasJustResumed) {
		return
	}
	n.checkNoWrites(status)
	if untruth := n.c.findUntruth(status); untruth != "" {
		n.c.Failf("the status on %s says that %s", n, untruth)
	}
}

// hasJustResumed reports whether the sidecar was frozen a moment ago. It then has not heard the news yet, and
// passes on the reports that it has made or received before as new ones.
func (n *Node) hasJustResumed() bool {
	return n.Sidecar.Running() && machine.Now().Sub(n.Sidecar.ResumedAt()) < statusLag
}

func (c *Cluster) findUntruth(status *admin.Status) string {
	isOld := func(at time.Time) bool { return machine.Now().Sub(at) > statusLag }

	for _, shown := range status.Nodes {
		n := c.Node(shown.Name)
		n.checkServer() // an I/O thread may have connected since the last check
		switch {
		case shown.Health != state.HealthHealthy:
		case shown.Role == state.RolePrimary && isOld(n.looksWritableAt):
			return fmt.Sprintf("%s is a healthy primary, but it is not writable", n)
		case shown.Role == state.RoleReplica && isOld(n.replicatingAt) && isOld(n.looksWritableAt): // the role can be newer
			return fmt.Sprintf("%s is a healthy replica, but it does not replicate", n)
		}
	}

	writes := status.Writes
	if writes == nil {
		return ""
	}
	if n := c.Node(writes.Node); n != nil && !writes.Blocked {
		switch {
		case isOld(n.looksWritableAt):
			return fmt.Sprintf("%s takes writes, but it is not writable", n)
		case status.Quorum && status.SemiSync.Is(admin.SemiSyncProtected) && n.Mysqld.Running() && isOld(n.semiSyncAt):
			return fmt.Sprintf("writes are protected, but %s does not use semi-sync", n)
		}
	}
	return ""
}

// checkNoWrites fails if the status denies writes in the middle of a long run of commits.
func (n *Node) checkNoWrites(status *admin.Status) {
	primary, asked := n.c.Primary(), machine.Now()
	mayLookDead := asked.Sub(n.c.partitionsEndAt) < rejoinLag || asked.Sub(primary.sidecarAbsentAt) < rejoinLag
	hasNotJoined := asked.Sub(n.sidecarAbsentAt) < statusLag && status.Writes != nil && status.Writes.Isolated
	if status.Verdict.State != admin.ClusterNoWrites || mayLookDead || hasNotJoined {
		return
	}
	machine.After(2*time.Second, func() {
		wasReadOnly := asked.Sub(primary.madeWritableAt) < statusLag // a fence can be too short to end the run of commits
		if !wasReadOnly && primary.lastCommitAt.After(asked.Add(time.Second)) && asked.Sub(primary.committingSince) > statusLag {
			n.c.Failf("the status on %s has said %q, but clients commit on %s", n, status.Verdict.Summary, primary)
		}
	})
}

// showsStopWithoutHold reports whether the node's status shows a stopped thread that is not resilver's.
func (n *Node) showsStopWithoutHold() bool {
	own := n.ownStatus()
	return own != nil && own.ThreadHolders == state.ThreadHolders{} && own.Health != state.HealthHealthy && own.Rebuild == nil
}

// ownStatus returns what the node's sidecar has lately said about the node, or nil.
func (n *Node) ownStatus() *admin.NodeStatus {
	if n.status != nil && machine.Now().Sub(n.statusAt) < 5*time.Second {
		for i, shown := range n.status.Nodes {
			if shown.Name == n.Name {
				return &n.status.Nodes[i]
			}
		}
	}
	return nil
}

// leaseHistory holds the rebuild leases that any status has shown, by token.
type leaseHistory struct{ holders map[uint64]model.LeaseInfo }

// check is a part of invariant 2: a token belongs to one rebuild.
func (h *leaseHistory) check(n *Node, status *admin.Status) {
	lease := status.Lease
	if lease == nil {
		return
	}
	if h.holders == nil {
		h.holders = map[uint64]model.LeaseInfo{}
	}
	if known, seen := h.holders[lease.Token]; seen && known.Holder != lease.Holder {
		n.c.Failf("the rebuild lease with token %d belongs to %s and to %s", lease.Token, known.Holder, lease.Holder)
	}
	h.holders[lease.Token] = *lease
}
