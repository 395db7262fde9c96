package sidecar

import (
	"context"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// This file has the admin commands that only read or change the Raft document.

// Primary confirms the recorded primary with a quorum, because the local copy may be outdated.
func (s *member) Primary(ctx context.Context) (admin.Primary, error) {
	if err := s.raft.ReadBarrier(ctx); err != nil {
		return admin.Primary{}, err
	}
	if p := s.raft.Primary(); p != nil {
		return admin.Primary{Node: p.Node}, nil
	}
	return admin.Primary{}, nil
}

// Lease returns the local copy of the Raft document.
func (s *member) Lease(context.Context) (model.ConsensusState, error) { return s.raft.State(), nil }

// Pause stops new rebuilds.
func (s *member) Pause(ctx context.Context, p model.Pause) error {
	if err := s.checkNodeExists(p.Node); err != nil {
		return err
	}
	return s.raft.Pause(ctx, p)
}

// checkNodeExists refuses a name that is neither empty nor that of a data node.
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

// Resume lifts a pause, even that of a node that has been removed.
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
