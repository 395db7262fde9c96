package logins

import (
	"context"
	"maps"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// This file tests in advance whether this node could replicate from each replica, so that neither a failover nor its
// forecast has to wait for a login.

const (
	// candidateLoginInterval is how often a login is tested. Those that could do harm are skipped.
	candidateLoginInterval = 30 * time.Second
	// candidateRetryInterval applies instead if the replica was not reached.
	candidateRetryInterval = 3 * time.Second
)

// candidateLogin is the latest test login to a replica.
type candidateLogin struct {
	outcome model.LoginOutcome
	address string
	due     time.Time // when the next test is due
}

// CandidatePoller returns the poller that periodically tests whether this node can log in to each replica that a
// failover might promote. It passes the outcomes to report. Package role uses them to rank those replicas.
func (t *Tester) CandidatePoller(report func(map[string]model.LoginOutcome)) pass.Poller {
	latest := map[string]candidateLogin{}
	return func(ctx context.Context, r *pass.Result) {
		view := r.View
		if view.Primary.ChangeInProgress() {
			return // the ranking should not change during a failover
		}

		outcomes := map[string]model.LoginOutcome{}
		for _, node := range candidatesToTest(view) {
			latest[node] = t.refreshLogin(ctx, view, node, latest[node])
			outcomes[node] = latest[node].outcome
		}
		report(outcomes)

		// Forget the nodes that are no longer candidates, so that they are tested at once if they become candidates again.
		maps.DeleteFunc(latest, func(node string, _ candidateLogin) bool { return outcomes[node] == "" })
	}
}

// refreshLogin returns an up-to-date result of the test login to a replica. It returns last, the previous result,
// unless the next test is due or the replica's address has changed; then it logs in again.
func (t *Tester) refreshLogin(ctx context.Context, view state.View, node string, last candidateLogin) candidateLogin {
	address := view.Nodes[node].SQLAddress
	if address == last.address && time.Now().Before(last.due) {
		return last
	}

	result, interval := t.testCandidateLogin(ctx, view, node)
	if result.Outcome.Failed() && result.Outcome != last.outcome {
		t.Logger.Warn("a test login to a failover candidate failed", "replica", node, "error", result.Reason)
	}
	return candidateLogin{outcome: result.Outcome, address: address, due: time.Now().Add(interval)}
}

// candidatesToTest returns the replicas to which this node should test its replication login, because a failover might
// promote them. These are all other reachable replicas. It returns none without a primary lease, because automatic
// failover is then inactive. On the primary it also returns none if there are two or more replicas. Those replicas test
// each other, so tests by the primary would only add failed logins if the password is wrong.
func candidatesToTest(view state.View) []string {
	record := view.Primary
	if record.CurrentLease() == nil || record.Node == view.Self && len(view.Nodes) > 2 {
		return nil
	}
	return view.NamesWhere(func(name string, n state.NodeView) bool {
		return name != view.Self && name != record.Node && n.Alive && n.Reachable && n.Channels > 0
	})
}

// testCandidateLogin tests whether this node could log in to another node's server to replicate from it. It returns the
// result and the time until the next test. The outcome is "untested" if either server is unreachable, if the other node
// could not be promoted, or if its address would lead to the local server.
func (t *Tester) testCandidateLogin(ctx context.Context, view state.View, node string) (model.LoginResult, time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	untested := model.LoginResult{Outcome: model.LoginUntested}
	self := t.Server.Observe(ctx)
	candidate, err := t.QuickPeers.State(ctx, node)
	if err != nil || !self.Reachable || !canBePrimary(candidate, state.RoleReplica) {
		return untested, candidateRetryInterval
	}
	if model.IsLocalOnly(candidate.Observation.Address, t.AdvertisedHost) { // this node's own server would answer
		return untested, candidateLoginInterval
	}

	result := t.RepeatedCheck(ctx, self, view)(&candidate)
	if result.Outcome == model.LoginUnreachable {
		return result, candidateRetryInterval
	}
	return result, candidateLoginInterval
}
