package role

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// dispatchTimeout limits the checks that decide where a request goes.
	dispatchTimeout = 10 * time.Second
	// forceDispatchTimeout replaces it for --force. If the primary's disk hangs and it is the Raft leader, it gives
	// that up only when a write times out, and an election follows.
	forceDispatchTimeout = 30 * time.Second
	// dispatchPeerTimeout limits asking the primary's sidecar whether its mysqld responds.
	dispatchPeerTimeout = 2 * time.Second
)

// Dispatcher handles an operator's `resilver switch`, which may be run on any node. It forwards a
// switchover to the primary's sidecar. If the primary is down, it runs a failover from this node.
type Dispatcher struct {
	Node      string
	Local     *Reconciler
	Server    Server
	Consensus Consensus
	Peers     Peers
	View      func() state.View
	// LastObservation returns the result of the last probe of this node's server.
	LastObservation func() state.Observation

	ProbeInterval time.Duration
	MaxReportAge  time.Duration
}

// peerAnswerError is an error that another sidecar returned, as opposed to a failure to reach it.
type peerAnswerError interface {
	error
	Answer() string
}

// Switchover moves the primary role as requested, by a switchover or, if the primary has failed, by a failover. It
// retries briefly if an attempt may have failed only because the primary has just changed. A failed safety check is
// reported in the result, not as an error.
func (d *Dispatcher) Switchover(ctx context.Context, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	var result model.SwitchoverResult
	err := retry.Until(ctx, 3*d.ProbeInterval, d.ProbeInterval/2, func() (final bool, err error) {
		result, err = d.dispatch(ctx, req)
		return req.Force || !d.shouldRetry(result, err), err // a refused --force may have killed sessions: no retry
	})

	refused := err == nil && !req.DryRun && len(model.Failing(result.Guards)) > 0
	if !refused && result.WriteDowntimeSeconds != nil {
		d.waitForGossip(ctx, result)
	}
	return result, err
}

// shouldRetry reports whether an attempt may have failed only because the primary has just changed or
// been recorded. For a moment after that, gossip still shows the previous topology.
func (d *Dispatcher) shouldRetry(result model.SwitchoverResult, err error) bool {
	primary := d.Consensus.Primary()
	switch {
	case primary == nil:
		return false
	case errors.Is(err, model.ErrStateChanged):
		// The record also changes when the previous switchover completes.
		return primary.Node == result.From
	case err != nil:
		return false
	}

	changedRecently := primary.ChangeInProgress() || time.Since(primary.Since.Time).Abs() < d.MaxReportAge
	return changedRecently && len(model.Failing(result.Guards)) > 0
}

// dispatch makes one attempt at an operator's `resilver switch`. It runs a failover from this node if the primary has
// failed, and otherwise has the primary's sidecar run a switchover. It does nothing if the requested node is already
// the primary. A refusal is returned as a failed safety check in the result.
func (d *Dispatcher) dispatch(ctx context.Context, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	timeout := dispatchTimeout
	if req.Force {
		timeout = forceDispatchTimeout
	}
	checkCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	if err := d.Consensus.ReadBarrier(checkCtx); err != nil {
		return model.SwitchoverResult{}, err
	}
	cluster := d.Consensus.State()
	primary := cluster.Primary

	switch {
	case len(cluster.AwaitingUpgrade) > 0:
		return refusedRequest(req, "lease", state.UpgradePendingMessage(cluster.AwaitingUpgrade), "upgrade the sidecars"), nil
	case primary == nil:
		return refusedRequest(req, "primary", "the sidecars have not agreed on a primary yet", "`resilver status` says why"), nil
	case primary.Lease != nil && d.needsFailover(checkCtx, primary, req) && primary.Node != req.To:
		return d.failOver(ctx, primary, req)
	case d.View().WasRemoved(primary.Node, cluster.Members):
		hint := "run `resilver status`, which names the replica to promote"
		if primary.Lease == nil {
			hint = d.View().ManualPromotionHint()
		}
		return refusedRequest(req, "primary", "the primary "+primary.Node+" was removed, so there can be no switchover", hint), nil
	case primary.Node == req.To && !primary.ChangeInProgress():
		return model.SwitchoverResult{From: primary.Node, To: primary.Node}, nil
	}

	var coordinator model.Peer = d.Local
	remote := primary.Node != d.Node
	if remote {
		// Unlike Peers.State, this request does not wait for a mysqld that hangs.
		if _, err := d.Peers.Peer(primary.Node).FailoverStatus(checkCtx); err != nil {
			reason := "a switchover needs the primary's sidecar, which is unreachable: " + err.Error()
			hint := "start resilver on " + primary.Node + "; if that host has failed, promote a replica (docs/failover.md)"
			if primary.Lease != nil {
				hint += "; if its mysqld is read-only, run `resilver switch --override " + guardFenced + "` on any replica"
			}
			return refusedRequest(req, "primary", reason, hint), nil
		}
		coordinator = d.Peers.Peer(primary.Node)
	}

	req.Epoch = primary.Epoch
	result, err := coordinator.Switchover(ctx, req)
	result.From = primary.Node

	if answer, ok := errors.AsType[peerAnswerError](err); ok {
		return result, answer
	}
	if err != nil && remote && !req.DryRun {
		// The connection failed, so the outcome is unknown.
		err = fmt.Errorf("the switchover will complete or roll back automatically, see `resilver status`: %w", err)
	}
	return result, err
}

// needsFailover reports whether the primary appears to be down, so that the request needs a failover instead of a
// switchover. This is only a quick check. The failover has its own, stricter safety checks.
func (d *Dispatcher) needsFailover(ctx context.Context, primary *state.PrimaryRecord, req model.SwitchoverRequest) bool {
	if primary.Node == d.Node {
		return d.Server.Observe(ctx).Failure == state.FailureDown || primary.Stage() == state.StageLeaseExpiring
	}
	if d.Local.PrimaryUnresponsive() {
		return true
	}
	if slices.Contains(req.Override, guardFenced) && d.Local.opts.LeaseVoter.Overdue() {
		return true
	}

	node := d.View().Nodes[primary.Node]
	impaired := node.Fresh(d.MaxReportAge) && node.ReportedState().Impairment().ID != ""
	if impaired || mysql.ProbeTCP(ctx, node.SQLAddress) == nil {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, dispatchPeerTimeout)
	defer cancel()

	peer, err := d.Peers.State(ctx, primary.Node)
	return err != nil || !peer.Observation.Reachable
}

// failOver runs a manual failover from this node. It refuses if this node is the failed primary or its mysqld is not
// responding, because only a working replica may coordinate a failover.
func (d *Dispatcher) failOver(ctx context.Context, primary *state.PrimaryRecord, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	if primary.Node == d.Node || !d.LastObservation().Reachable {
		reason := "the primary has failed, and mysqld on " + d.Node + " is not responding"
		result := refusedRequest(req, "primary", reason, "run this command on a working replica")
		result.From = primary.Node
		return result, nil
	}
	return d.Local.FailOver(ctx, req)
}

// waitForGossip waits briefly after a switchover or failover until gossip shows the new primary and the repointed
// replicas. The operator's next `resilver status` then shows them too.
func (d *Dispatcher) waitForGossip(ctx context.Context, result model.SwitchoverResult) {
	_ = retry.Until(ctx, 2*d.ProbeInterval, 20*time.Millisecond, func() (bool, error) {
		view := d.View()
		outdated := view.NamesWhere(func(name string, node state.NodeView) bool {
			return node.Fresh(d.MaxReportAge) && node.Reachable && showsOldTopology(view, name, result)
		})

		// Nodes that could not be repointed would keep this waiting.
		replicasDone := len(outdated) == 0 || len(result.Pending) > 0
		return view.PrimaryAvailable(d.MaxReportAge) && replicasDone, nil
	})
}

// showsOldTopology reports whether gossip still shows the named node as it was before the switchover or failover that
// result describes.
func showsOldTopology(view state.View, name string, result model.SwitchoverResult) bool {
	node := view.Nodes[name]
	promoted := name == result.To
	demoted := name == result.From && result.Failover == nil

	switch {
	case node.Writable != promoted:
		return true
	case promoted && node.Channels > 0:
		return true
	case demoted && node.Channels == 0:
		return true
	}
	return state.SourceName(view, name) == result.From
}

// refusedRequest returns the result for a switchover request that one safety check has refused. guardID identifies that
// check.
func refusedRequest(req model.SwitchoverRequest, guardID, reason, hint string) model.SwitchoverResult {
	return model.SwitchoverResult{
		To:     req.To,
		Guards: []model.Guard{{ID: guardID, Verdict: model.Fail, Reason: reason, Hint: hint}},
	}
}
