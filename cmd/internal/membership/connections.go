package membership

import (
	"context"
	"slices"
	"sync"
	"time"

	"resilver/gossip"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
)

// CheckPortsOf tests whether this node can reach the ports of the named sidecar. It connects only to addresses that
// gossip knows, so the result is empty for an unknown name.
func (r Roster) CheckPortsOf(ctx context.Context, node string) []model.PortCheck {
	checks := []model.PortCheck{}
	for _, m := range r.Gossip.Members() {
		if m.Name == node {
			checks = r.checkPorts(ctx, m)
		}
	}
	return checks
}

// checkPorts tests the peer port and the gossip ports of another sidecar concurrently.
func (r Roster) checkPorts(ctx context.Context, other gossip.Member) []model.PortCheck {
	var gossipChecks []model.PortCheck
	var background sync.WaitGroup
	background.Go(func() { gossipChecks = r.Gossip.CheckPorts(ctx, other.Name, other.GossipAddress) })

	checks := []model.PortCheck{r.Port.Client().CheckPort(ctx, other.Name, other.PeerAddress)}
	background.Wait()
	return append(checks, gossipChecks...)
}

// CheckPeers checks all other nodes concurrently, including the addresses at which no node has been seen yet.
func (r Roster) CheckPeers(ctx context.Context) []doctor.Peer {
	var others []gossip.Member
	for _, m := range r.Gossip.Members() {
		removed := slices.ContainsFunc(r.Raft.RemovedNodes(), func(gone model.Removal) bool { return gone.Node == m.Name })
		if m.Name != r.Config.Node.Name && !removed {
			others = append(others, m)
		}
	}
	for _, address := range r.NeverSeenAddresses() {
		others = append(others, gossip.Member{GossipAddress: address})
	}

	peers := make([]doctor.Peer, len(others))
	var checks sync.WaitGroup
	for i, other := range others {
		checks.Go(func() { peers[i] = r.checkPeer(ctx, other) })
	}
	checks.Wait()
	return peers
}

// checkPeer tests another node's ports and, if that node is alive, asks it to test the connection back. A member
// without a name stands for an address at which no node has been seen.
func (r Roster) checkPeer(ctx context.Context, other gossip.Member) doctor.Peer {
	result := doctor.Peer{Node: other.Name, Arbiter: other.Arbiter, Alive: other.Alive}
	if other.Name == "" {
		result.PortChecks = r.Gossip.CheckPorts(ctx, "", other.GossipAddress)
		return result
	}

	result.PortChecks = r.checkPorts(ctx, other)
	if !other.Alive {
		return result
	}

	result.SentAt = time.Now()
	response, err := r.Port.Client().PeerCheck(ctx, other.Name)
	result.ReceivedAt = time.Now()

	if err != nil {
		result.Err = err.Error()
	} else {
		result.Response = &response
	}
	return result
}
