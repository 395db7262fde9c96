package historyloss

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Acceptor carries out `resilver accept`, on a data node or an arbiter.
type Acceptor struct {
	Node string
	Raft interface {
		State() model.ConsensusState
		SetPrimary(ctx context.Context, expected *state.PrimaryRecord, record state.PrimaryRecord, otherWriters []string) error
		Accept(ctx context.Context, decision model.Acceptance) error
	}
	Gossip interface{ View() state.View }
	Peers  interface {
		State(ctx context.Context, node string) (model.PeerState, error)
		Peer(node string) model.Peer
	}
	ProbeInterval time.Duration
	MaxReportAge  time.Duration
}

// Accept records the requested node as the primary, for `resilver accept`. Unless RoleOnly is set, it also declares
// that node the source of truth, which discards the transactions that only other nodes have.
func (a Acceptor) Accept(ctx context.Context, req admin.AcceptRequest, by string) (admin.AcceptResponse, error) {
	if restore := a.Raft.State().Restore; restore.Replaces(req.Node) && req.RoleOnly {
		return admin.AcceptResponse{}, admin.RefusedError(fmt.Sprintf("%s has data from before the restore of backup %s; "+
			"start the primary again, or undo the restore with `resilver accept %[1]s`",
			req.Node, restore.Backup))
	}

	err := a.recordAsPrimary(ctx, req, by)
	if errors.Is(err, model.ErrStateChanged) { // the Raft leader may have just recorded the same promotion
		err = a.recordAsPrimary(ctx, req, by)
	}
	if err != nil || req.RoleOnly {
		return admin.AcceptResponse{}, err
	}

	before := a.Raft.State()
	others := slices.DeleteFunc(slices.Clone(before.DataNodes()), func(name string) bool { return name == req.Node })
	survey := a.newSurvey(req.Node)
	survey.Previous = before.Accepted
	decision, err := survey.Run(ctx, req.Node, others)
	if err != nil {
		return admin.AcceptResponse{}, err
	}

	decision.By = by
	if err := a.Raft.Accept(ctx, decision); err != nil {
		return admin.AcceptResponse{}, err
	}

	after := a.Raft.State()
	appliedHere := after.Accepted != nil && (before.Accepted == nil || !after.Accepted.At.Equal(before.Accepted.At.Time))
	if !appliedHere {
		return admin.AcceptResponse{}, errors.New("the decision is recorded, but has not reached this node: repeat this command before you run `resilver resume`")
	}
	return admin.AcceptResponse{Discarded: decision.Divergences, Compared: true}, nil
}

// newSurvey returns the callbacks through which `resilver accept` finds the transactions that other nodes have
// and the given node lacks. On a data node, the callbacks query the nodes' sidecars. On an arbiter, they use gossip
// instead.
func (a Acceptor) newSurvey(node string) Survey {
	if slices.Contains(a.Raft.State().Arbiters, a.Node) {
		return surveyByGossip(a.Gossip.View().Nodes[node])
	}

	return Survey{
		Observe: func(ctx context.Context) (model.PeerState, error) { return a.Peers.State(ctx, node) },
		Ask: func(ctx context.Context, name string) (model.FailoverStatus, error) {
			return a.Peers.Peer(name).FailoverStatus(ctx)
		},
	}
}

// surveyByGossip returns the callbacks through which `resilver accept` inspects the nodes when it runs on an arbiter.
// An arbiter may not query servers. The parameter accepted is the gossip report of the node that the operator declares
// the source of truth. Observe returns the GTIDs in that report. Ask, which would query one of the other nodes, always
// fails. Each sidecar later compares its own server with those GTIDs.
func surveyByGossip(accepted state.NodeView) Survey {
	return Survey{
		Ask: func(context.Context, string) (model.FailoverStatus, error) {
			return model.FailoverStatus{}, errors.New("an arbiter has no access to servers")
		},
		Observe: func(context.Context) (peer model.PeerState, err error) {
			if accepted.Reachable && accepted.Executed == "" {
				return peer, fmt.Errorf("the arbiter does not know them: run this command on %s", accepted.Node)
			}

			peer.Observation = state.Observation{
				At:         accepted.Time.Time,
				Reachable:  accepted.Reachable,
				ServerUUID: accepted.ServerUUID,
				RunID:      accepted.RunID,
				StartedAt:  accepted.Time.Add(-time.Duration(accepted.UptimeSeconds * float64(time.Second))),
				Executed:   accepted.Executed,
			}
			return peer, nil
		},
	}
}

// isPrimaryWithLostTransactions reports whether node is a primary that has lost transactions. Such a primary stays
// read-only until an operator acts. If it came back in the middle of a failover, that failover waits for the operator
// too.
func isPrimaryWithLostTransactions(view state.View, node string) bool {
	n := view.Nodes[node]
	return n.ReportedState().Has(state.PrimaryBehind)
}

// recordAsPrimary records the requested node as the primary in Raft, unless it is the primary already.
func (a Acceptor) recordAsPrimary(ctx context.Context, req admin.AcceptRequest, by string) error {
	var view state.View
	alreadyPrimary := false

	// Retry, because gossip may not yet show a promotion that the operator has just made.
	err := retry.Until(ctx, 3*a.ProbeInterval, a.ProbeInterval/4, func() (bool, error) {
		view = a.Gossip.View()
		alreadyPrimary = a.isAlreadyPrimary(view, req)
		if alreadyPrimary {
			return true, nil
		}
		err := state.CheckAcceptable(view, req.Node, a.MaxReportAge)
		return err == nil, err
	})
	if alreadyPrimary {
		return nil
	}
	if err != nil {
		return admin.UsageErrorf("%v", err)
	}

	node := view.Nodes[req.Node]
	record := state.PrimaryRecord{
		Node:          req.Node,
		ServerUUID:    node.ServerUUID,
		By:            by,
		PromotedGTIDs: node.Executed,
	}
	err = a.Raft.SetPrimary(ctx, view.Primary, record, view.OtherWriterUUIDs(req.Node, a.MaxReportAge))
	if err != nil && len(a.Raft.State().AwaitingUpgrade) > 0 {
		return admin.RefusedError(err.Error())
	}
	return err
}

// isAlreadyPrimary reports whether req.Node is already the primary, so that `resilver accept` need not change the
// primary record in Raft. No other server may be writable. With req.RoleOnly, the record must also name that node's
// server. During a switchover or failover the result is normally false. Without req.RoleOnly, it is still true for a
// primary that has lost transactions, because that failover waits for the operator.
func (a Acceptor) isAlreadyPrimary(view state.View, req admin.AcceptRequest) bool {
	if state.RoleOf(view, req.Node, a.MaxReportAge).Role != state.RolePrimary {
		return false
	}
	if !view.Primary.Matches(view.Nodes[req.Node]) && req.RoleOnly {
		return false
	}
	if len(view.OtherWriterUUIDs(req.Node, a.MaxReportAge)) > 0 {
		return false
	}
	if view.Primary.ChangeInProgress() {
		return !req.RoleOnly && isPrimaryWithLostTransactions(view, req.Node)
	}
	return true
}
