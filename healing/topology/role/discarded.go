package role

import (
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withAcceptance adds to a replica's report what the last `resilver accept` means for it. The primary may fail before
// the replica reports that itself.
func withAcceptance(node promotion.Node, accepted *model.Acceptance) promotion.Node {
	id := accepted.ConditionOf(node.Name, node.History, node.Observation.StartedAt)
	if reported := node.Report.ReportedState(); id != "" && !reported.Has(id) {
		node.Report.Conditions = reported.With(state.Condition{ID: id, Node: accepted.Node}).Conditions
	}
	return node
}
