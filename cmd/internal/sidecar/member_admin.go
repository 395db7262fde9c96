package sidecar

import (
	"context"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// This file has the admin commands that only read or change the Raft document.

// Primary returns the name of the primary that Raft records, which is empty if there is none. It first brings the local
// Raft state up to date, and so fails without a quorum.
func (s *member) Primary(ctx context.Context) (admin.Primary, error) {
	if err := s.raft.ReadBarrier(ctx); err != nil {
		return admin.Primary{}, err
	}
	if p := s.raft.Primary(); p != nil {
		return admin.Primary{Node: p.Node}, nil
	}
	return admin.Primary{}, nil
}

// Lease returns this node's copy of the whole Raft state, which includes the rebuild lease.
func (s *member) Lease(context.Context) (model.ConsensusState, error) { return s.raft.State(), nil }

// Pause blocks new rebuilds on the node that p names, or in the whole cluster if it names none.
func (s *member) Pause(ctx context.Context, p model.Pause) error {
	if err := s.checkNodeExists(p.Node); err != nil {
		return err
	}
	return s.raft.Pause(ctx, p)
}

// checkNodeExists returns a usage error if node is the name of an arbiter or of no known node. An empty name is
// accepted.
func (s *member) checkNodeExists(node string) error {
	view := s.gossip.View()
	if view.IsArbiter(node) {
		return admin.UsageErrorf("%s is an arbiter and has no mysqld; name one of: %s", node, strings.Join(view.Names(), ", "))
	}
	if _, known := view.Nodes[node]; node != "" && !known {
		return admin.UsageErrorf("unknown node %q; `resilver status` lists the nodes", node)
	}
	return nil
}

// Resume lifts the pause of rebuilds on a node, or the cluster-wide pause if node is empty. A paused node need not be
// in the cluster any more.
func (s *member) Resume(ctx context.Context, node, by string) error {
	if !slices.ContainsFunc(s.raft.State().Pauses, func(p model.Pause) bool { return p.Node == node }) {
		if err := s.checkNodeExists(node); err != nil {
			return err
		}
	}
	s.opts.Logger.Info("resumed", "by", by, "node", node)
	return s.raft.Resume(ctx, node)
}

// Ack closes the circuit breaker and releases an overdue rebuild lease. It reports which of the two it did.
func (s *member) Ack(ctx context.Context, by string) (admin.AckResponse, error) {
	before := s.raft.State()
	if err := s.raft.Ack(ctx, by); err != nil {
		return admin.AckResponse{}, err
	}
	return admin.NewAckResponse(before, s.raft.State()), nil
}
