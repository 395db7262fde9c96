package role

import (
	"resilver/watchdog/model"
)

// guardCheck is a safety check of a switchover or failover as a whole. The checks of a single replica are in package
// promotion.
type guardCheck struct {
	id   string
	want string // the requirement, as shown to the operator
	// check returns the observed value. If the check fails, it also returns why, and how to fix it.
	check func() (value, reason, hint string)

	overridable bool // --override accepts this id
	overridden  bool // the operator has accepted a failure, with --override or --lose
}

// evaluateGuards runs all checks in order, including those after a failure.
func evaluateGuards(checks []guardCheck) []model.Guard {
	var guards []model.Guard
	for _, c := range checks {
		guard := model.Guard{ID: c.id, Want: c.want, Overridable: c.overridable, Verdict: model.Pass}
		guard.Value, guard.Reason, guard.Hint = c.check()

		failed := guard.Reason != ""
		if failed && c.overridden {
			guard.Reason = "overridden: " + guard.Reason
			guard.Hint = ""
		} else if failed {
			guard.Verdict = model.Fail
		}
		guards = append(guards, guard)
	}
	return guards
}
