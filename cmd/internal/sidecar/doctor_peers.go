package sidecar

import (
	"context"
	"errors"
	"sync"
	"time"

	"resilver/gossip"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// peerCheck tells another node how this one sees the way back to it, and what
// its server is set to.
func (s *Sidecar) peerCheck(ctx context.Context, caller string) (model.PeerCheck, error) {
	out := model.PeerCheck{ReceivedAt: state.StampOf(time.Now()), Release: s.o.Version, PortChecks: []model.PortCheck{}}
	for _, m := range s.gossip.Members() {
		if m.Name == caller { // nothing is dialled but what gossip knows
			out.PortChecks = s.checkPorts(ctx, m)
		}
	}
	settings, err := s.doctorSettings(ctx)
	if err != nil {
		out.Err = err.Error()
	}
	out.Settings, out.Time = settings, state.StampOf(time.Now())
	return out, nil
}

// checkPorts tries every port of another sidecar.
func (s *Sidecar) checkPorts(ctx context.Context, m gossip.Member) []model.PortCheck {
	var byGossip []model.PortCheck
	var beside sync.WaitGroup
	beside.Go(func() { byGossip = s.gossip.CheckPorts(ctx, m.Name, m.GossipAddress) })
	out := []model.PortCheck{s.port.Client().CheckPort(ctx, m.Name, m.PeerAddress)}
	beside.Wait()
	return append(out, byGossip...)
}

// checkPeers asks all other nodes at once, and tries the addresses that were never
// heard.
func (s *Sidecar) checkPeers(ctx context.Context) []doctor.Peer {
	var others []gossip.Member
	for _, m := range s.gossip.Members() {
		if m.Name != s.cfg.Node.Name {
			others = append(others, m)
		}
	}
	for _, address := range s.neverSeen() {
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

func (s *Sidecar) checkPeer(ctx context.Context, m gossip.Member) doctor.Peer {
	p := doctor.Peer{Node: m.Name, Alive: m.Alive}
	if m.Name == "" {
		p.PortChecks = s.gossip.CheckPorts(ctx, "", m.GossipAddress)
		return p
	}
	p.PortChecks = s.checkPorts(ctx, m)
	if !m.Alive {
		return p
	}
	p.SentAt = time.Now()
	said, err := s.port.Client().PeerCheck(ctx, m.Name)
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
