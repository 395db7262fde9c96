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

// Lease serves the admin API's "lease" request. It returns this node's copy of the whole Raft state, of which the
// rebuild lease is one part.
func (s *member) Lease(context.Context) (model.ConsensusState, error) { return s.raft.State(), nil }

// Pause blocks new rebuilds on the node that p names, or in the whole cluster if it names none.
func (s *member) Pause(ctx context.Context, p model.Pause) error {
	if err := s.checkDataNodeName(p.Node); err != nil {
		return err
	}
	return s.raft.Pause(ctx, p)
}

// checkDataNodeName returns a usage error unless node is empty or is the name of a known data node. An arbiter is not a
// data node.
func (s *member) checkDataNodeName(node string) error {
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
		if err := s.checkDataNodeName(node); err != nil {
			return err
		}
	}
	s.opts.Logger.Info("resumed", "by", by, "node", node)
	return s.raft.Resume(ctx, node)
}

// Ack serves `resilver ack`. It closes the circuit breaker, which blocks all rebuilds while it is open. It also
// releases the rebuild lease if the lease's holder has stopped mysqld to replace its data, and has not finished in
// time. The response says which of the two it did.
func (s *member) Ack(ctx context.Context, by string) (admin.AckResponse, error) {
	before := s.raft.State()
	if err := s.raft.Ack(ctx, by); err != nil {
		return admin.AckResponse{}, err
	}
	return admin.NewAckResponse(before, s.raft.State()), nil
}
