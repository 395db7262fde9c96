// Package membership says which nodes a cluster has (roster.go), tests the connections to them (connections.go), and
// decides whether one may be removed (remove.go). Data nodes and arbiters use it alike. It never contacts a mysqld.
package membership

import (
	"net"
	"slices"
	"strconv"
	"time"

	"resilver/config"
	"resilver/gossip"
	"resilver/gossip/consensus"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Roster combines what gossip and Raft know about the cluster's nodes. It has no state of its own.
type Roster struct {
	Config       *config.Config
	Gossip       *gossip.Gossip
	Raft         *consensus.Node
	Port         *peer.Port
	MaxReportAge time.Duration
}

// Nodes returns the sidecars that gossip or Raft knows, without the removed ones. It contacts no node, because a
// request to a host that has just died would block.
func (r Roster) Nodes() (nodes []admin.Member) {
	cluster := r.Raft.State()
	removed := r.Raft.RemovedNodes()
	for _, m := range r.Gossip.Members() {
		if !slices.ContainsFunc(removed, func(gone model.Removal) bool { return gone.Node == m.Name }) {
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
				Address: r.Raft.PeerAddress(name),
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

// ExpectedCount returns the number of Raft members. Until the cluster has formed, it returns the number of seed
// addresses (the configuration key cluster.join), without those of removed nodes. Afterwards the seed addresses serve
// only to find other nodes.
func (r Roster) ExpectedCount() int {
	if members := r.Raft.State().Members; len(members) > 0 {
		return len(members)
	}
	return len(r.Gossip.ExpectedSeeds())
}

// NeverSeenAddresses returns the gossip addresses of the expected nodes that gossip has not seen since this sidecar
// started.
func (r Roster) NeverSeenAddresses() (addresses []string) {
	if len(r.Raft.State().Members) == 0 {
		return r.Gossip.NeverSeenSeeds()
	}

	for _, node := range r.Nodes() {
		if node.Joined && !node.Alive && node.Since.IsZero() {
			addresses = append(addresses, r.gossipAddress(node))
		}
	}
	return addresses
}

// gossipAddress returns a node's gossip address, spelled as in the configuration key cluster.join. It returns "" if the
// address is unknown.
func (r Roster) gossipAddress(n admin.Member) string {
	for _, m := range r.Gossip.Members() {
		if m.Name == n.Name {
			return r.Gossip.SeedForAddress(m.GossipAddress)
		}
	}
	host, _, err := net.SplitHostPort(n.Address)
	if err != nil {
		return ""
	}
	return r.Gossip.SeedForAddress(net.JoinHostPort(host, strconv.Itoa(r.Config.Cluster.GossipPort)))
}
