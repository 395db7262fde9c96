package sidecar

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"resilver/gossip"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// handlePeerCheck serves `resilver doctor` on another node. It reports whether this node can connect back to the
// caller, and adds the local server's variables.
func (s *Sidecar) handlePeerCheck(ctx context.Context, caller string) (model.PeerCheck, error) {
	check := s.checkConnectionToCaller(ctx, caller)
	check.VirtualIP = new(s.virtualIPAddress())

	variables, err := s.readDoctorVariables(ctx)
	if err != nil {
		check.Err = err.Error()
	}
	check.Settings = variables
	check.Time = state.StampOf(time.Now())
	return check, nil
}

// checkConnectionToCaller tests whether this node can reach the ports of the sidecar named caller. Besides the results,
// it returns this node's time and release, and whether it has a webhook. It needs no mysqld, so an arbiter uses it too.
func (s *member) checkConnectionToCaller(ctx context.Context, caller string) model.PeerCheck {
	check := model.PeerCheck{
		ReceivedAt: state.StampOf(time.Now()),
		Release:    s.opts.Version,
		PortChecks: []model.PortCheck{},
	}
	check.HasWebhook = new(s.webhook != nil)

	// Connect only to addresses that gossip knows.
	for _, m := range s.gossip.Members() {
		if m.Name == caller {
			check.PortChecks = s.checkPorts(ctx, m)
		}
	}
	check.Time = state.StampOf(time.Now())
	return check
}

// checkPorts tests the peer port and the gossip ports of another sidecar concurrently.
func (s *member) checkPorts(ctx context.Context, other gossip.Member) []model.PortCheck {
	var gossipChecks []model.PortCheck
	var background sync.WaitGroup
	background.Go(func() { gossipChecks = s.gossip.CheckPorts(ctx, other.Name, other.GossipAddress) })

	checks := []model.PortCheck{s.peerPort.Client().CheckPort(ctx, other.Name, other.PeerAddress)}
	background.Wait()
	return append(checks, gossipChecks...)
}

// checkPeers checks all other nodes concurrently, including the addresses at which no node has been seen yet.
func (s *member) checkPeers(ctx context.Context) []doctor.Peer {
	var others []gossip.Member
	for _, m := range s.gossip.Members() {
		removed := slices.ContainsFunc(s.raft.RemovedNodes(), func(r model.Removal) bool { return r.Node == m.Name })
		if m.Name != s.cfg.Node.Name && !removed {
			others = append(others, m)
		}
	}
	for _, address := range s.neverSeenAddresses() {
		others = append(others, gossip.Member{GossipAddress: address})
	}

	peers := make([]doctor.Peer, len(others))
	var checks sync.WaitGroup
	for i, other := range others {
		checks.Go(func() { peers[i] = s.checkPeer(ctx, other) })
	}
	checks.Wait()
	return peers
}

// checkPeer tests another node's ports and, if that node is alive, asks it to test the connection back. A member
// without a name stands for an address at which no node has been seen.
func (s *member) checkPeer(ctx context.Context, other gossip.Member) doctor.Peer {
	result := doctor.Peer{Node: other.Name, Arbiter: other.Arbiter, Alive: other.Alive}
	if other.Name == "" {
		result.PortChecks = s.gossip.CheckPorts(ctx, "", other.GossipAddress)
		return result
	}

	result.PortChecks = s.checkPorts(ctx, other)
	if !other.Alive {
		return result
	}

	result.SentAt = time.Now()
	response, err := s.peerPort.Client().PeerCheck(ctx, other.Name)
	result.ReceivedAt = time.Now()

	switch {
	case errors.Is(err, model.ErrOlderRelease):
		result.OlderRelease = true
	case err != nil:
		result.Err = err.Error()
	default:
		result.Response = &response
	}
	return result
}
