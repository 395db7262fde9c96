package policytest

import (
	"slices"

	"resilver/watchdog/model"
)

// AttemptsOf returns the rate limit counters that the Raft state machine would hold after the given rebuilds. history
// must be ordered newest first.
func AttemptsOf(history ...model.Record) model.Attempts {
	a := model.Attempts{Nodes: map[string]model.NodeAttempts{}}
	for i, r := range slices.Backward(history) {
		r.Token = uint64(len(history) - i)
		a.Charge(model.AttemptClone, model.BudgetCharge{Token: r.Token, Node: r.Node, At: r.Started.UnixMilli()}, r.Kind().Budgeted())
		if !r.Ended.IsZero() {
			a.Refund(r)
			a.RecordOutcome(r, r.Ended.UnixMilli())
		}
	}
	return a
}
