package sidecar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/topology/historyloss"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Accept records the node as the primary. Unless RoleOnly is set, it also discards what only the others have.
func (s *member) Accept(ctx context.Context, r admin.AcceptRequest, by string) (none admin.AcceptResponse, err error) {
	if r.Node == "" {
		return none, admin.Usage("name the node that is the source of truth")
	}
	if err := s.checkNodeExists(r.Node); err != nil {
		return none, err
	}

	err = s.recordAsPrimary(ctx, r, by)
	if errors.Is(err, model.ErrStateChanged) { // the Raft leader may have just recorded the same promotion
		err = s.recordAsPrimary(ctx, r, by)
	}
	if err != nil || r.RoleOnly {
		return none, err
	}

	before := s.raft.State()
	others := slices.DeleteFunc(slices.Clone(before.DataNodes()), func(name string) bool { return name == r.Node })
	survey := s.newHistorySurvey(r.Node)
	survey.Previous = before.Accepted
	decision, err := survey.Run(ctx, r.Node, others)
	if err != nil {
		return none, err
	}
	decision.By = by
	if err := s.raft.Accept(ctx, decision); err != nil {
		return none, err
	}

	after := s.raft.State()
	arrived := after.Accepted != nil && (before.Accepted == nil || !after.Accepted.At.Equal(before.Accepted.At.Time))
	if !arrived {
		return none, errors.New("the decision is recorded, but has not reached this node: repeat this command before you run `resilver resume`")
	}
	return acceptResponse(decision.Divergences, after), nil
}

// acceptResponse lists what is discarded, and the older releases that keep the recorded decision from taking effect.
func acceptResponse(discarded []model.Divergence, cluster model.ConsensusState) admin.AcceptResponse {
	olderLeader := cluster.Accepted.Position.At.IsZero() && len(discarded) > 0
	answer := admin.AcceptResponse{Discarded: discarded, Compared: !olderLeader}
	if olderLeader {
		answer.OlderLeader = cmp.Or(cluster.Leader, "the Raft leader")
		answer.Upgrade = []string{answer.OlderLeader}
	}

	for _, d := range discarded {
		if d.OlderRelease && d.Node != answer.OlderLeader {
			answer.Upgrade = append(answer.Upgrade, d.Node)
		}
		if (olderLeader || d.OlderRelease) && d.UnknownReason == "" && !d.ReportsLoss {
			answer.Incomplete = true
		}
	}
	return answer
}

// newHistorySurvey returns the means to compare the other nodes with this one.
func (s *member) newHistorySurvey(node string) historyloss.Survey {
	if slices.Contains(s.raft.State().Arbiters, s.cfg.Node.Name) {
		return surveyByGossip(s.gossip.View().Nodes[node])
	}

	client := s.peerPort.Client()
	return historyloss.Survey{
		Observe: func(ctx context.Context) (model.PeerState, error) { return client.State(ctx, node) },
		Ask: func(ctx context.Context, name string) (model.FailoverStatus, error) {
			return client.Peer(name).FailoverStatus(ctx)
		},
	}
}

// surveyByGossip is for an arbiter, which may not query servers. It leaves the comparison to each node.
func surveyByGossip(n state.NodeView) historyloss.Survey {
	return historyloss.Survey{
		Ask: func(context.Context, string) (model.FailoverStatus, error) {
			return model.FailoverStatus{}, errors.New("an arbiter has no access to servers")
		},
		Observe: func(context.Context) (peer model.PeerState, err error) {
			if n.Reachable && n.Executed == "" {
				return peer, fmt.Errorf("the arbiter does not know them: run this command on %s", n.Node)
			}
			peer.Observation = state.Observation{
				At:         n.Time.Time,
				Reachable:  n.Reachable,
				ServerUUID: n.ServerUUID,
				StartedAt:  n.Time.Add(-time.Duration(n.UptimeSeconds * float64(time.Second))),
				Executed:   n.Executed,
			}
			return peer, nil
		},
	}
}

// isKeptReadOnly reports whether a primary waits for an operator because it has lost transactions. If it returned during
// a failover, that role change stays in progress until then.
func isKeptReadOnly(view state.View, node string) bool {
	n := view.Nodes[node]
	return n.ReportedState().Has(state.PrimaryBehind)
}

func (s *member) recordAsPrimary(ctx context.Context, r admin.AcceptRequest, by string) error {
	var view state.View
	is := false
	// Gossip may not show a promotion yet that the operator has just made.
	err := retry.Until(ctx, 3*s.cfg.Probe.Interval, s.cfg.Probe.Interval/4, func() (bool, error) {
		view = s.gossip.View()
		is = state.RoleOf(view, r.Node, s.maxReportAge()).Role == state.RolePrimary && (view.Primary.Matches(view.Nodes[r.Node]) || !r.RoleOnly) &&
			len(view.OtherWriterUUIDs(r.Node, s.maxReportAge())) == 0 && (!view.Primary.ChangeInProgress() || !r.RoleOnly && isKeptReadOnly(view, r.Node))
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
	err = s.raft.SetPrimary(ctx, view.Primary, state.PrimaryRecord{Node: r.Node, ServerUUID: n.ServerUUID, By: by, PromotedGTIDs: n.Executed}, view.OtherWriterUUIDs(r.Node, s.maxReportAge()))
	if err != nil && len(s.raft.State().AwaitingUpgrade) > 0 {
		return &admin.Error{Code: admin.CodeRefused, Message: err.Error()}
	}
	return err
}
