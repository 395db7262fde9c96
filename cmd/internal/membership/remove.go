package membership

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// adviceTimeout covers a round of a blocked failover, in which the removed nodes time out, and the next probe.
const adviceTimeout = 10 * time.Second

// Remove removes a node from the cluster, and rotates the gossip key because that node knows it. The node must be
// down, unless req.Force is set. Force is meant for a node whose TLS key was stolen, because the thief can make that
// node appear alive. With req.MajorityLost, Remove removes several nodes without a quorum, by forming a new Raft
// cluster. It does not change the MySQL passwords that were stored on the node.
func (r Roster) Remove(ctx context.Context, req admin.RemoveRequest, by, newGossipKey string) error {
	if err := r.remove(ctx, req, by, newGossipKey); err != nil {
		return err
	}

	// The operator's next `resilver status` should name the next step, and not this one again.
	_ = retry.Until(ctx, adviceTimeout, adviceTimeout/100, func() (bool, error) {
		return !r.Gossip.View().AdvicePredatesRemoval(r.Raft.State().Members), nil
	})
	return nil
}

func (r Roster) remove(ctx context.Context, req admin.RemoveRequest, by, newGossipKey string) error {
	if err := peer.CheckName("node", req.Node); err != nil {
		return admin.UsageErrorf("%s", err)
	}
	if req.MajorityLost {
		return r.forceNewCluster(ctx, append([]string{req.Node}, req.Others...), by, newGossipKey)
	}
	if len(req.Others) > 0 {
		return admin.UsageErrorf("remove one node at a time, or use --majority-lost if quorum is permanently lost")
	}

	nodes := r.Nodes()
	i := slices.IndexFunc(nodes, func(n admin.Member) bool { return n.Name == req.Node })
	isKnown := i >= 0
	if req.Node == r.Config.Node.Name {
		return admin.UsageErrorf("%s cannot remove itself: run this on another node", req.Node)
	}
	if !isKnown && !req.Force {
		return admin.UsageErrorf("unknown node %q; see `resilver node list`. Use --force to revoke certificates with that name anyway", req.Node)
	}
	if isKnown && nodes[i].Alive {
		if err := r.checkLiveNodeRemovable(nodes[i], nodes, req.Force); err != nil {
			return err
		}
	}
	if missing := votersMissingForQuorum(nodes, ""); !r.Raft.State().Quorum && len(missing) > 0 {
		return admin.RefusedError(noQuorumHint(missing))
	}

	removal := model.Removal{Node: req.Node, By: by}
	if isKnown {
		removal.Address = r.gossipAddress(nodes[i])
	}
	err := r.Raft.Remove(ctx, removal, newGossipKey)
	if refusal, ok := errors.AsType[*model.Refusal](err); ok {
		return admin.RefusedError(refusal.Reason + ": wait for it to finish, or run `resilver cancel` on the node that holds the lease; if that host is permanently lost, run `resilver ack` once the circuit breaker has opened")
	}
	return err
}

// checkLiveNodeRemovable returns an error unless a running node may be removed from the cluster. The removal requires
// the parameter force (--force). Even then, the primary and a node that the quorum needs cannot be removed.
func (r Roster) checkLiveNodeRemovable(node admin.Member, allNodes []admin.Member, force bool) error {
	name := node.Name
	switch {
	case node.Arbiter && !force:
		// A stopped arbiter counts as a failed voter until it is removed, so the advice is to remove it first.
		return admin.RefusedError("the arbiter " + name + " is alive, and two data nodes cannot fail over without one. " +
			"To remove it, run `resilver node remove --force " + quote.Shell(name) + "`, and then uninstall it")
	case !force:
		return admin.RefusedError(name + " is alive: first run `systemctl disable --now resilver` on " + name + ", or add --force (for example if its key was stolen)")
	case state.RoleOf(r.Gossip.View(), name, r.MaxReportAge).Role == state.RolePrimary:
		return admin.RefusedError(name + " is the primary, and load balancers would no longer find it: switch over to another node first. If its key was stolen, replace the CA, which needs no downtime (docs/certificates.md)")
	}

	if missing := votersMissingForQuorum(allNodes, name); len(missing) > 0 {
		return admin.RefusedError("without " + name + " the cluster would lose quorum, and no node could be rebuilt or removed: first start or remove " + strings.Join(missing, ", "))
	}
	return nil
}

// noQuorumHint tells the operator how to regain the quorum while the given voters are unreachable.
func noQuorumHint(unreachable []string) string {
	return "the cluster has no quorum while " + strings.Join(unreachable, ", ") + " are unreachable: start them. Only if they are permanently lost, run `resilver node remove " +
		quote.Shell(unreachable...) + " --majority-lost` to continue without them"
}

// forceNewCluster makes this node form a new Raft cluster without the lost nodes. The other surviving nodes join it.
func (r Roster) forceNewCluster(ctx context.Context, lost []string, by, newGossipKey string) error {
	var removals []model.Removal
	nodes := r.Nodes()
	for _, name := range lost {
		i := slices.IndexFunc(nodes, func(n admin.Member) bool { return n.Name == name })
		if i < 0 || name == r.Config.Node.Name {
			return admin.UsageErrorf("%q is not one of the other nodes; see `resilver node list`", name)
		}
		removals = append(removals, model.Removal{Node: name, By: by, Address: r.gossipAddress(nodes[i])})
	}

	isSurvivingDataNode := func(n admin.Member) bool { return !n.Arbiter && !slices.Contains(lost, n.Name) }
	if !slices.ContainsFunc(nodes, isSurvivingDataNode) {
		return admin.RefusedError("only arbiters would be left, and they have no data: " +
			"start a server or restore the network; if all servers are lost, restore a backup and run `resilver setup` for a new cluster")
	}

	err := r.Raft.ForceNewCluster(ctx, removals, newGossipKey)
	if err != nil && ctx.Err() == nil {
		return admin.RefusedError(err.Error())
	}
	return err
}

// votersMissingForQuorum returns nil if a majority of the Raft voters is alive. Otherwise it returns the voters that
// are down. The node named by the parameter excluded is not counted at all; that name may be "".
func votersMissingForQuorum(nodes []admin.Member, excluded string) (down []string) {
	alive := 0
	for _, node := range nodes {
		if !node.Voter || node.Name == excluded {
			continue
		}
		if node.Alive {
			alive++
		} else {
			down = append(down, node.Name)
		}
	}

	if alive > len(down) {
		return nil
	}
	return down
}
