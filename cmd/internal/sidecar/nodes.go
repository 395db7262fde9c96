package sidecar

import (
	"context"
	"sync"

	"resilver/cmd/internal/membership"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// Nodes lists the cluster's sidecars with the expiry of their certificates, and the removed nodes.
func (s *member) Nodes(ctx context.Context) (admin.Nodes, error) {
	list := admin.Nodes{Nodes: s.roster().Nodes(), Removed: s.raft.Removals()}

	var requests sync.WaitGroup
	for i := range list.Nodes {
		node := &list.Nodes[i]
		requests.Go(func() { node.CertificateExpiry = state.StampOf(s.peerPort.CertificateExpiry(ctx, node.Name)) })
	}
	requests.Wait()
	return list, nil
}

// RemoveNode serves `resilver node remove`.
func (s *member) RemoveNode(ctx context.Context, req admin.RemoveRequest, by string) error {
	return s.roster().Remove(ctx, req, by, s.newGossipKey())
}

func (s *member) roster() membership.Roster {
	return membership.Roster{Config: s.cfg, Gossip: s.gossip, Raft: s.raft, Port: s.peerPort, MaxReportAge: s.maxReportAge()}
}
