package sidecar

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"resilver/config/quote"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Nodes lists the cluster's sidecars with the expiry of their certificates, and the removed nodes.
func (s *member) Nodes(ctx context.Context) (admin.Nodes, error) {
	list := admin.Nodes{Nodes: s.knownNodes(), Removed: s.raft.Removals()}

	var requests sync.WaitGroup
	for i := range list.Nodes {
		node := &list.Nodes[i]
		requests.Go(func() { node.CertificateExpiry = state.StampOf(s.peerPort.CertificateExpiry(ctx, node.Name)) })
	}
	requests.Wait()
	return list, nil
}

// knownNodes returns the sidecars that gossip or Raft knows, without the removed ones. It contacts no node, because a
// request to a host that has just died would block.
func (s *member) knownNodes() (nodes []admin.Member) {
	cluster := s.raft.State()
	removed := s.raft.RemovedNodes()
	for _, m := range s.gossip.Members() {
		if !slices.ContainsFunc(removed, func(r model.Removal) bool { return r.Node == m.Name }) {
			nodes = append(nodes, admin.Member{
				Name:    m.Name,
				Address: m.PeerAddress,
				Alive:   m.Alive,
				Since:   state.StampOf(m.Since),
				Release: m.Version,
				Arbiter: m.Arbiter,
			})
		}
	}

	// Add the Raft members that gossip has not seen since this sidecar started.
	for _, name := range cluster.Members {
		if !slices.ContainsFunc(nodes, func(n admin.Member) bool { return n.Name == name }) {
			nodes = append(nodes, admin.Member{
				Name:    name,
				Address: s.raft.PeerAddress(name),
				Arbiter: slices.Contains(cluster.Arbiters, name),
			})
		}
	}

	for i, node := range nodes {
		nodes[i].Joined = slices.Contains(cluster.Members, node.Name)
		nodes[i].Voter = slices.Contains(cluster.Voters, node.Name)
	}
	return nodes
}

// expectedNodeCount returns the number of Raft members. Until the cluster has formed, it returns the number of seed
// addresses (the configuration key cluster.join), without those of removed nodes. Afterwards the seed addresses serve
// only to find other nodes.
func (s *member) expectedNodeCount() int {
	if members := s.raft.State().Members; len(members) > 0 {
		return len(members)
	}
	return len(s.gossip.ExpectedSeeds())
}

// neverSeenAddresses returns the gossip addresses of the expected nodes that gossip has not seen since this sidecar
// started.
func (s *member) neverSeenAddresses() (addresses []string) {
	if len(s.raft.State().Members) == 0 {
		return s.gossip.NeverSeenSeeds()
	}

	for _, node := range s.knownNodes() {
		if node.Joined && !node.Alive && node.Since.IsZero() {
			addresses = append(addresses, s.gossipAddress(node))
		}
	}
	return addresses
}

// RemoveNode removes a node from the cluster, and rotates the gossip key because that node knows it. The node must be
// down, unless req.Force is set. Force is meant for a node whose TLS key was stolen, because the thief can make that
// node appear alive. With req.MajorityLost, RemoveNode removes several nodes without a quorum, by forming a new Raft
// cluster. It does not change the MySQL passwords that were stored on the node.
func (s *member) RemoveNode(ctx context.Context, req admin.RemoveRequest, by string) error {
	if err := peer.CheckName("node", req.Node); err != nil {
		return admin.UsageErrorf("%s", err)
	}
	if req.MajorityLost {
		return s.forceNewCluster(ctx, append([]string{req.Node}, req.Others...), by)
	}
	if len(req.Others) > 0 {
		return admin.UsageErrorf("remove one node at a time, or use --majority-lost if quorum is permanently lost")
	}

	nodes := s.knownNodes()
	i := slices.IndexFunc(nodes, func(n admin.Member) bool { return n.Name == req.Node })
	isKnown := i >= 0
	if req.Node == s.cfg.Node.Name {
		return admin.UsageErrorf("%s cannot remove itself: run this on another node", req.Node)
	}
	if !isKnown && !req.Force {
		return admin.UsageErrorf("unknown node %q; see `resilver node list`. Use --force to revoke certificates with that name anyway", req.Node)
	}
	if isKnown && nodes[i].Alive {
		if err := s.checkLiveNodeRemovable(nodes[i], nodes, req.Force); err != nil {
			return err
		}
	}
	if missing := votersMissingForQuorum(nodes, ""); !s.raft.State().Quorum && len(missing) > 0 {
		return refusedError(noQuorumHint(missing))
	}

	removal := model.Removal{Node: req.Node, By: by}
	if isKnown {
		removal.Address = s.gossipAddress(nodes[i])
	}
	err := s.removeAndRotateGossipKey(ctx, removal)
	if refusal, ok := errors.AsType[*model.Refusal](err); ok {
		return refusedError(refusal.Reason + ": wait for it to finish, or run `resilver cancel` on the node that holds the lease; if that host is permanently lost, run `resilver ack` once the circuit breaker has opened")
	}
	return err
}

// checkLiveNodeRemovable returns an error unless a running node may be removed from the cluster. The removal requires
// the parameter force (--force). Even then, the primary and a node that the quorum needs cannot be removed.
func (s *member) checkLiveNodeRemovable(node admin.Member, allNodes []admin.Member, force bool) error {
	name := node.Name
	switch {
	case node.Arbiter && !force:
		// A stopped arbiter counts as a failed voter until it is removed, so the advice is to remove it first.
		return refusedError("the arbiter " + name + " is alive, and two data nodes cannot fail over without one. " +
			"To remove it, run `resilver node remove --force " + quote.Shell(name) + "`, and then uninstall it")
	case !force:
		return refusedError(name + " is alive: first run `systemctl disable --now resilver` on " + name + ", or add --force (for example if its key was stolen)")
	case s.roleOf(name).Role == state.RolePrimary:
		return refusedError(name + " is the primary, and load balancers would no longer find it: switch over to another node first. If its key was stolen, replace the CA, which needs no downtime (docs/certificates.md)")
	}

	if missing := votersMissingForQuorum(allNodes, name); len(missing) > 0 {
		return refusedError("without " + name + " the cluster would lose quorum, and no node could be rebuilt or removed: first start or remove " + strings.Join(missing, ", "))
	}
	return nil
}

// noQuorumHint tells the operator how to regain the quorum while the given voters are unreachable.
func noQuorumHint(unreachable []string) string {
	return "the cluster has no quorum while " + strings.Join(unreachable, ", ") + " are unreachable: start them. Only if they are permanently lost, run `resilver node remove " +
		quote.Shell(unreachable...) + " --majority-lost` to continue without them"
}

// forceNewCluster makes this node form a new Raft cluster without the lost nodes. The other surviving nodes join it.
func (s *member) forceNewCluster(ctx context.Context, lost []string, by string) error {
	var removals []model.Removal
	nodes := s.knownNodes()
	for _, name := range lost {
		i := slices.IndexFunc(nodes, func(n admin.Member) bool { return n.Name == name })
		if i < 0 || name == s.cfg.Node.Name {
			return admin.UsageErrorf("%q is not one of the other nodes; see `resilver node list`", name)
		}
		removals = append(removals, model.Removal{Node: name, By: by, Address: s.gossipAddress(nodes[i])})
	}

	isSurvivingDataNode := func(n admin.Member) bool { return !n.Arbiter && !slices.Contains(lost, n.Name) }
	if !slices.ContainsFunc(nodes, isSurvivingDataNode) {
		return refusedError("only arbiters would be left, and they have no data: " +
			"start a server or restore the network; if all servers are lost, restore a backup and run `resilver setup` for a new cluster")
	}

	err := s.raft.ForceNewCluster(ctx, removals, s.newGossipKey())
	if err != nil && ctx.Err() == nil {
		return refusedError(err.Error())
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

// gossipAddress returns a node's gossip address, spelled as in the configuration key cluster.join. It returns "" if the
// address is unknown.
func (s *member) gossipAddress(n admin.Member) string {
	for _, m := range s.gossip.Members() {
		if m.Name == n.Name {
			return s.gossip.SeedForAddress(m.GossipAddress)
		}
	}
	host, _, err := net.SplitHostPort(n.Address)
	if err != nil {
		return ""
	}
	return s.gossip.SeedForAddress(net.JoinHostPort(host, strconv.Itoa(s.cfg.Cluster.GossipPort)))
}
