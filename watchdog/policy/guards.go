package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// evaluator collects the guard verdicts of one decision, in the order that users see them.
//
// The methods that add a verdict return the guard, so that the caller can refine its Want or Hint. That pointer is
// valid only until the next guard is added.
type evaluator struct {
	in        Input
	now       time.Time
	localRole state.RoleVerdict
	results   []model.Guard
}

// node returns the name of the node being checked.
func (e *evaluator) node() string { return e.in.View.Self }

// require records the result of the safety check id: it passes if ok is true, and otherwise fails with reason. value is
// what the check found.
func (e *evaluator) require(id string, ok bool, value, reason string) *model.Guard {
	if ok {
		return e.pass(id, value)
	}
	return e.record(id, model.Fail, value, reason)
}

// pass adds a passing guard.
func (e *evaluator) pass(id, value string) *model.Guard { return e.record(id, model.Pass, value, "") }

// unknown adds an inconclusive guard, which blocks like a failing one.
func (e *evaluator) unknown(id, reason string) *model.Guard {
	return e.record(id, model.Unknown, "unknown", reason)
}

// inconclusive adds an unknown guard for a check that could not run. The usual hint is about what the check would have
// found, so this one is about the error instead. Checks of a finished clone keep theirs, because resilver repeats them.
func (e *evaluator) inconclusive(id, reason string) *model.Guard {
	guard := e.unknown(id, reason)
	if SpecOf(id).CheckedAt&atStart != 0 {
		guard.Hint = e.in.operatorRequest().inconclusiveHint(id, e.node())
	}
	return guard
}

// record appends the result of the safety check id to e.results, and returns it. The expected value and the hint come
// from the check's [GuardSpec].
func (e *evaluator) record(id string, verdict model.Verdict, value, reason string) *model.Guard {
	spec := SpecOf(id)
	hint := ""
	if verdict != model.Pass {
		hint = e.in.operatorRequest().GuardHint(id, e.node())
	}

	e.results = append(e.results, model.Guard{
		ID:          id,
		Verdict:     verdict,
		Value:       value,
		Want:        spec.Want,
		Reason:      reason,
		Overridable: spec.Overridable,
		Hint:        hint,
	})
	return &e.results[len(e.results)-1]
}

// fromResult records result as the safety check id. The check passes if it ran and found no problem, fails if it found
// one, and is otherwise inconclusive.
func (e *evaluator) fromResult(id string, result CheckResult) *model.Guard {
	if reason := result.UnknownReason(); reason != "" {
		return e.inconclusive(id, reason)
	}
	return e.require(id, result.Problem == "", textOrNone(result.Problem), result.Problem)
}

// JoinGuardIDs returns the ids of the guards, each followed by a space.
func JoinGuardIDs(guards []model.Guard) string {
	ids := ""
	for _, g := range guards {
		ids += g.ID + " "
	}
	return ids
}

// FirstReason returns the reason of the first guard that does not pass, or "".
func FirstReason(guards []model.Guard) string {
	if failing := model.Failing(guards); len(failing) > 0 {
		return failing[0].Reason
	}
	return ""
}

func listOrNone(list []string) string { return textOrNone(strings.Join(list, ", ")) }

func textOrNone(s string) string {
	if s == "" {
		return "none"
	}
	return s
}

// abbreviateObjects joins the names of database objects, such as tables, for a message. It lists the first 20 and
// counts the rest.
func abbreviateObjects(objects []string) string {
	const limit = 20
	value := listOrNone(slices.Clone(objects[:min(len(objects), limit)]))
	if more := len(objects) - limit; more > 0 {
		value += fmt.Sprintf(" and %d more", more)
	}
	return value
}

// formatDuration rounds d to whole seconds and formats it, as in "1m30s".
func formatDuration(d time.Duration) string { return d.Round(time.Second).String() }
