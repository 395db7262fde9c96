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

// handlePeerCheck tells another node how this one sees the way back to it, and what
// its server is set to.
func (s *Sidecar) handlePeerCheck(ctx context.Context, caller string) (model.PeerCheck, error) {
	out := s.checkConnectionToCaller(ctx, caller)
	out.VirtualIP = new(s.virtualIPAddress())
	settings, err := s.readDoctorVariables(ctx)
	if err != nil {
		out.Err = err.Error()
	}
	out.Settings, out.Time = settings, state.StampOf(time.Now())
	return out, nil
}

// checkConnectionToCaller is the part of handlePeerCheck that needs no server.
func (s *member) checkConnectionToCaller(ctx context.Context, caller string) model.PeerCheck {
	out := model.PeerCheck{ReceivedAt: state.StampOf(time.Now()), Release: s.opts.Version, PortChecks: []model.PortCheck{}}
	out.HasWebhook = new(s.webhook != nil)
	for _, m := range s.gossip.Members() {
		if m.Name == caller { // nothing is dialled but what gossip knows
			out.PortChecks = s.checkPorts(ctx, m)
		}
	}
	out.Time = state.StampOf(time.Now())
	return out
}

// checkPorts tries every port of another sidecar.
func (s *member) checkPorts(ctx context.Context, m gossip.Member) []model.PortCheck {
	var byGossip []model.PortCheck
	var beside sync.WaitGroup
	beside.Go(func() { byGossip = s.gossip.CheckPorts(ctx, m.Name, m.GossipAddress) })
	out := []model.PortCheck{s.peerPort.Client().CheckPort(ctx, m.Name, m.PeerAddress)}
	beside.Wait()
	return append(out, byGossip...)
}

// checkPeers asks all other nodes at once, and tries the addresses that were never
// heard.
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
	out := make([]doctor.Peer, len(others))
	var all sync.WaitGroup
	for i, m := range others {
		all.Go(func() { out[i] = s.checkPeer(ctx, m) })
	}
	all.Wait()
	return out
}

func (s *member) checkPeer(ctx context.Context, m gossip.Member) doctor.Peer {
	p := doctor.Peer{Node: m.Name, Arbiter: m.Arbiter, Alive: m.Alive}
	if m.Name == "" {
		p.PortChecks = s.gossip.CheckPorts(ctx, "", m.GossipAddress)
		return p
	}
	p.PortChecks = s.checkPorts(ctx, m)
	if !m.Alive {
		return p
	}
	p.SentAt = time.Now()
	said, err := s.peerPort.Client().PeerCheck(ctx, m.Name)
	p.ReceivedAt = time.Now()
	switch {
	case errors.Is(err, model.ErrOlderRelease):
		p.OlderRelease = true
	case err != nil:
		p.Err = err.Error()
	default:
		p.Response = &said
	}
	return p
}
