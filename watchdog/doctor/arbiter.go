package doctor

import "resilver/watchdog/state"

// EvaluateArbiter runs the checks of `resilver doctor` for an arbiter, a node that votes in Raft but has no mysqld. Of
// facts, it uses only Node, Quorum, Members, HasWebhook and Peers.
func EvaluateArbiter(facts Facts) Findings {
	var f Findings
	f.Pass("role", "%s is an arbiter: it votes, and has no mysqld", facts.Node)
	if !facts.Quorum {
		f.Fail("lease", "no quorum: "+facts.Node+" cannot reach a Raft leader", noQuorumHint)
	}
	for _, p := range facts.Peers {
		f.checkPeer(facts.Node, p, facts.Quorum)
	}
	f.checkVoterCount(facts.Members)
	f.checkVirtualIP(nil, facts.Peers)
	f.checkWebhookCoverage(facts)
	return f
}

// checkVoterCount warns if the Raft cluster has exactly two members. Such a cluster looks redundant, but loses its
// quorum as soon as either node fails.
func (f *Findings) checkVoterCount(members int) {
	if members == 2 {
		f.Warn("voters", state.TooFewVoters+"; there is then no failover or healing, and commits that wait for semi-sync stay blocked", state.AddArbiterHint)
	}
}
