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

// peerCheckup tells another node how this one sees the way back to it, and what
// its server is set to.
func (s *Sidecar) peerCheckup(ctx context.Context, caller string) (model.Checkup, error) {
	out := model.Checkup{Asked: state.StampOf(time.Now()), Release: s.o.Version, Ways: []model.Way{}}
	for _, m := range s.gossip.Members() {
		if m.Name == caller { // nothing is dialled but what gossip knows
			out.Ways = s.ways(ctx, m)
		}
	}
	settings, err := s.checkupSettings(ctx)
	if err != nil {
		out.Err = err.Error()
	}
	out.Settings, out.Time = settings, state.StampOf(time.Now())
	return out, nil
}

// ways tries every port of another sidecar.
func (s *Sidecar) ways(ctx context.Context, m gossip.Member) []model.Way {
	var byGossip []model.Way
	var beside sync.WaitGroup
	beside.Go(func() { byGossip = s.gossip.Reach(ctx, m.Name, m.GossipAddress) })
	out := []model.Way{s.port.Client().Reach(ctx, m.Name, m.PeerAddress)}
	beside.Wait()
	return append(out, byGossip...)
}

// askPeers asks all other nodes at once, and tries the addresses that were never
// heard.
func (s *Sidecar) askPeers(ctx context.Context) []doctor.Peer {
	var others []gossip.Member
	for _, m := range s.gossip.Members() {
		if m.Name != s.cfg.Node.Name {
			others = append(others, m)
		}
	}
	for _, address := range s.unheard() {
		others = append(others, gossip.Member{GossipAddress: address})
	}
	out := make([]doctor.Peer, len(others))
	var all sync.WaitGroup
	for i, m := range others {
		all.Go(func() { out[i] = s.askPeer(ctx, m) })
	}
	all.Wait()
	return out
}

func (s *Sidecar) askPeer(ctx context.Context, m gossip.Member) doctor.Peer {
	p := doctor.Peer{Node: m.Name, Alive: m.Alive}
	if m.Name == "" {
		p.Ways = s.gossip.Reach(ctx, "", m.GossipAddress)
		return p
	}
	p.Ways = s.ways(ctx, m)
	if !m.Alive {
		return p
	}
	p.Asked = time.Now()
	said, err := s.port.Client().Checkup(ctx, m.Name)
	p.Answered = time.Now()
	switch {
	case errors.Is(err, model.ErrOlder):
		p.Older = true
	case err != nil:
		p.Err = err.Error()
	default:
		p.Said = &said
	}
	return p
}
