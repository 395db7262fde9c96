package role

import (
	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withAcceptance adds to a replica's report what the last `resilver accept` means for it. The primary may fail before
// the replica reports that itself.
func withAcceptance(node promotion.Node, accepted *model.Acceptance) promotion.Node {
	id := accepted.ConditionOf(node.Name, node.History, node.Observation.StartedAt)
	if reported := node.Report.ReportedState(); id != "" && !reported.Has(id) {
		node.Report.Conditions = reported.With(state.Condition{ID: id, Node: accepted.Node}).Conditions
		node.Uncompared = id == state.HistoryLost
	}
	return node
}

// receivedAndKept returns what a replica has received, except what `resilver accept` has listed as discarded. The
// replica may have acknowledged other transactions since. After a restart, even those GTIDs may be new transactions.
func (p *failoverPlan) receivedAndKept(replica *promotion.Candidate) (gtidset.Set, error) {
	accepted := p.consensus.Accepted
	listed := accepted.DivergenceOf(replica.Name)
	started := replica.Observation.StartedAt
	if listed == nil || started.After(accepted.At.Time) || accepted.ConditionOf(replica.Name, replica.History, started) != state.DiscardedHistory {
		return replica.Received, nil
	}

	discarded, err := gtidset.Parse(listed.AllGTIDs)
	return replica.Received.Subtract(discarded), err
}
