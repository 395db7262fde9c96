package role

import (
	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withDiscardedCondition adds a condition to a replica's report if the replica has, or may have, transactions that an
// operator has discarded with `resilver accept`. It returns the node, changed or not. accepted describes the last such
// command. The replica would report the condition itself, but the primary may fail before it does.
func withDiscardedCondition(node promotion.Node, accepted *model.Acceptance) promotion.Node {
	id := accepted.ConditionOf(node.Name, node.History, node.Observation.StartedAt)
	if reported := node.Report.ReportedState(); id != "" && !reported.Has(id) {
		node.Report.Conditions = reported.With(state.Condition{ID: id, Node: accepted.Node}).Conditions
		node.Uncompared = id == state.HistoryLost
	}
	return node
}

// receivedAndKept returns the transactions that a replica has received, minus those that an operator has discarded with
// `resilver accept`. A replica with discarded transactions still matters to a failover, because it may have
// acknowledged other transactions since. Nothing is subtracted if the replica has restarted since the command, because
// the discarded GTIDs may then belong to new transactions.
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
