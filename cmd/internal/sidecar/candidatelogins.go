package sidecar

import (
	"context"
	"maps"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file tests in advance whether this node could replicate from each replica, so that neither a failover nor its
// forecast has to wait for a login.

const (
	// candidateLoginInterval is how often a login is tested. preflight.LoginLimiter skips those that could do harm.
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

// testCandidateLogins reports the outcomes to package role until ctx is cancelled.
func (s *Sidecar) testCandidateLogins(ctx context.Context) {
	latest := map[string]candidateLogin{}
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		view := s.gossip.View()
		if view.Primary.ChangeInProgress() {
			continue // the ranking should not change during a failover
		}

		outcomes := map[string]model.LoginOutcome{}
		for _, node := range candidatesToTest(view) {
			latest[node] = s.refreshLogin(ctx, view, node, latest[node])
			outcomes[node] = latest[node].outcome
		}
		s.role.SetLogins(outcomes)

		// A node that returns is tested at once.
		maps.DeleteFunc(latest, func(node string, _ candidateLogin) bool { return outcomes[node] == "" })
	}
}

// refreshLogin repeats a test if it is due, or the replica has another address.
func (s *Sidecar) refreshLogin(ctx context.Context, view state.View, node string, last candidateLogin) candidateLogin {
	address := view.Nodes[node].SQLAddress
	if address == last.address && time.Now().Before(last.due) {
		return last
	}

	result, interval := s.testCandidateLogin(ctx, view, node)
	if result.Outcome.Failed() && result.Outcome != last.outcome {
		s.opts.Logger.Warn("a test login to a failover candidate failed", "replica", node, "error", result.Reason)
	}
	return candidateLogin{outcome: result.Outcome, address: address, due: time.Now().Add(interval)}
}

// candidatesToTest returns the replicas to which this node logs in. The primary does so only if there is no second
// replica, because every node that tests a wrong password adds a failed login.
func candidatesToTest(view state.View) []string {
	record := view.Primary
	if record.CurrentLease() == nil || record.Node == view.Self && len(view.Nodes) > 2 {
		return nil
	}
	return view.NamesWhere(func(name string, n state.NodeView) bool {
		return name != view.Self && name != record.Node && n.Alive && n.Reachable && n.Channels > 0
	})
}

// testCandidateLogin logs in to a node's server, and returns the result and the time until the next test.
func (s *Sidecar) testCandidateLogin(ctx context.Context, view state.View, node string) (model.LoginResult, time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	untested := model.LoginResult{Outcome: model.LoginUntested}
	self := s.server.Observe(ctx)
	next, err := s.replicationPeers().State(ctx, node)
	if err != nil || !self.Reachable || !canBePrimary(next, state.RoleReplica) {
		return untested, candidateRetryInterval
	}
	if isLoopback(hostOf(next.Observation.Address)) && !isLoopback(s.advertisedHost()) { // this node's own server would answer
		return untested, candidateLoginInterval
	}

	check := s.healer.RepeatedLoginCheck()
	result := check(ctx, self, view)(&next)
	if result.Outcome == model.LoginUnreachable {
		return result, candidateRetryInterval
	}
	return result, candidateLoginInterval
}
