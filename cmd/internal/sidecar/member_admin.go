package sidecar

import (
	"context"
	"errors"
	"slices"
	"strings"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file has the admin commands that only read or change the Raft document.

// Primary confirms the recorded primary with a quorum, because the local copy may be outdated.
func (s *member) Primary(ctx context.Context) (admin.Primary, error) {
	if err := s.leases.ReadBarrier(ctx); err != nil {
		return admin.Primary{}, err
	}
	if p := s.leases.Primary(); p != nil {
		return admin.Primary{Node: p.Node}, nil
	}
	return admin.Primary{}, nil
}

// Lease returns the local copy of the Raft document.
func (s *member) Lease(context.Context) (model.ConsensusState, error) { return s.leases.State(), nil }

// Pause stops new rebuilds.
func (s *member) Pause(ctx context.Context, p model.Pause) error {
	if err := s.checkNodeExists(p.Node); err != nil {
		return err
	}
	return s.leases.Pause(ctx, p)
}

// checkNodeExists refuses a name that is neither empty nor that of a data node.
func (s *member) checkNodeExists(node string) error {
	view := s.gossip.View()
	if view.IsArbiter(node) {
		return admin.Usage("%s is an arbiter and has no mysqld; name one of: %s", node, strings.Join(view.Names(), ", "))
	}
	if _, known := view.Nodes[node]; node != "" && !known {
		return admin.Usage("unknown node %q; `resilver status` lists the nodes", node)
	}
	return nil
}

// Resume ends a pause, even that of a node that has been removed.
func (s *member) Resume(ctx context.Context, node, by string) error {
	if !slices.ContainsFunc(s.leases.State().Pauses, func(p model.Pause) bool { return p.Node == node }) {
		if err := s.checkNodeExists(node); err != nil {
			return err
		}
	}
	s.o.Logger.Info("resumed", "by", by, "node", node)
	return s.leases.Resume(ctx, node)
}

// Accept records the node as the primary. Unless RoleOnly is set, it also allows rebuilding the others from it.
func (s *member) Accept(ctx context.Context, r admin.AcceptRequest, by string) error {
	if r.Node == "" {
		return admin.Usage("name the node that is the source of truth")
	}
	if err := s.checkNodeExists(r.Node); err != nil {
		return err
	}
	err := s.setPrimary(ctx, r, by)
	if errors.Is(err, model.ErrStateChanged) { // the Raft leader may have just recorded the same promotion
		err = s.setPrimary(ctx, r, by)
	}
	if err != nil || r.RoleOnly {
		return err
	}
	return s.leases.Accept(ctx, r.Node, by)
}

func (s *member) setPrimary(ctx context.Context, r admin.AcceptRequest, by string) error {
	var view state.View
	is := false
	// Gossip may not show a promotion yet that the operator has just made.
	err := retry.Until(ctx, 3*s.cfg.Probe.Interval, s.cfg.Probe.Interval/4, func() (bool, error) {
		view = s.gossip.View()
		is = state.RoleOf(view, r.Node, s.maxReportAge()).Role == state.RolePrimary && (view.Primary.Matches(view.Nodes[r.Node]) || !r.RoleOnly) &&
			len(view.OtherWriterUUIDs(r.Node, s.maxReportAge())) == 0 && !view.Primary.ChangeInProgress()
		if is {
			return true, nil
		}
		err := state.CheckAcceptable(view, r.Node, s.maxReportAge())
		return err == nil, err
	})
	if is {
		return nil
	}
	if err != nil {
		return admin.Usage("%v", err)
	}
	n := view.Nodes[r.Node]
	err = s.leases.SetPrimary(ctx, view.Primary, state.PrimaryRecord{Node: r.Node, ServerUUID: n.ServerUUID, By: by}, view.OtherWriterUUIDs(r.Node, s.maxReportAge()))
	if err != nil && len(s.leases.State().AwaitingUpgrade) > 0 {
		return &admin.Error{Code: admin.CodeRefused, Message: err.Error()}
	}
	return err
}

// Ack closes the circuit breaker and releases an overdue rebuild lease. It reports which of the two it did.
func (s *member) Ack(ctx context.Context, by string) (admin.AckResponse, error) {
	before := s.leases.State()
	if err := s.leases.Ack(ctx, by); err != nil {
		return admin.AckResponse{}, err
	}
	return admin.AckOf(before, s.leases.State()), nil
}
