package sidecar

import (
	"context"

	"resilver/healing/topology/historyloss"
	"resilver/watchdog/admin"
)

// Accept serves `resilver accept`.
func (s *member) Accept(ctx context.Context, req admin.AcceptRequest, by string) (admin.AcceptResponse, error) {
	if req.Node == "" {
		return admin.AcceptResponse{}, admin.UsageErrorf("name the node that is the source of truth")
	}
	if err := s.checkDataNodeName(req.Node); err != nil {
		return admin.AcceptResponse{}, err
	}

	return historyloss.Acceptor{
		Node:          s.cfg.Node.Name,
		Raft:          s.raft,
		Gossip:        s.gossip,
		Peers:         s.peerPort.Client(),
		ProbeInterval: s.cfg.Probe.Interval,
		MaxReportAge:  s.maxReportAge(),
	}.Accept(ctx, req, by)
}
