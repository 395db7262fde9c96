package role

import (
	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withDiscardedCondition adds a condition to a replica's report if the replica has, or may have, transactions that an
// operator has discarded with `resilver accept` or a restore. It returns the node, changed or not. The replica would
// report the condition itself, but the primary may fail before it does.
func withDiscardedCondition(node promotion.Node, cluster *model.ConsensusState) promotion.Node {
	c := state.Condition{ID: cluster.Accepted.ConditionOf(node.Name, node.History, node.Observation.StartedAt)}
	if cluster.Restore.Replaces(node.Name) {
		c = state.Condition{ID: state.PredatesRestore, Object: cluster.Restore.Backup}
	} else if c.ID != "" {
		c.Node = cluster.Accepted.Node
	}

	if reported := node.Report.ReportedState(); c.ID != "" && !reported.Has(c.ID) {
		node.Report.Conditions = reported.With(c).Conditions
		node.Uncompared = c.ID == state.HistoryLost
	}
	return node
}

// receivedAndKept returns the transactions that a replica has received, minus those that an operator has discarded with
// `resilver accept`. A replica with discarded transactions still matters to a failover, because it may have
// acknowledged other transactions since. Nothing is subtracted if the replica has restarted since the command, because
// the discarded GTIDs may then belong to new transactions.
func (p *failoverPlan) receivedAndKept(replica *promotion.Candidate) (gtidset.Set, error) {
	if p.consensus.Restore.Replaces(replica.Name) {
		return gtidset.Set{}, nil
	}

	accepted := p.consensus.Accepted
	listed := accepted.DivergenceOf(replica.Name)
	started := replica.Observation.StartedAt
	if listed == nil || accepted.RestartedSince(listed, &replica.Observation) ||
		accepted.ConditionOf(replica.Name, replica.History, started) != state.DiscardedHistory {
		return replica.Received, nil
	}

	discarded, err := gtidset.Parse(listed.AllGTIDs)
	return replica.Received.Subtract(discarded), err
}
