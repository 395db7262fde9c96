package role

import (
	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withAcceptance marks a replica that has, or may have, transactions which an operator has discarded with `resilver
// accept`. accepted describes the last such command. It returns node with that condition added, or unchanged if it does
// not apply. The replica would report the condition itself, but the primary may fail before it does.
func withAcceptance(node promotion.Node, accepted *model.Acceptance) promotion.Node {
	id := accepted.ConditionOf(node.Name, node.History, node.Observation.StartedAt)
	if reported := node.Report.ReportedState(); id != "" && !reported.Has(id) {
		node.Report.Conditions = reported.With(state.Condition{ID: id, Node: accepted.Node}).Conditions
		node.Uncompared = id == state.HistoryLost
	}
	return node
}

// receivedAndKept returns the transactions that a replica has received, without those that an operator has discarded
// with `resilver accept`. Such a replica cannot simply be ignored, because it may have acknowledged other transactions
// since. Nothing is removed if the replica has restarted since the command, because the discarded GTIDs may then belong
// to new transactions.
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
