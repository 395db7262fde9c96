package watchdog

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// setAllCheckResults sets every policy.CheckResult below v to a.
func setAllCheckResults(v reflect.Value, a policy.CheckResult) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			setAllCheckResults(v.Elem(), a)
		}
	case reflect.Slice:
		for i := range v.Len() {
			setAllCheckResults(v.Index(i), a)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[policy.CheckResult]() {
			v.Set(reflect.ValueOf(a))
			return
		}
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				setAllCheckResults(v.Field(i), a)
			}
		}
	}
}

// TestPublicDescriptionQuotesNothing checks for every fault that a node's public description and hint contain no text
// from a server, a tool or an operator.
func TestPublicDescriptionQuotesNothing(t *testing.T) {
	const message = "Duplicate entry 'bob -> `rm -rf /`' for key"
	quotes := func(o state.Description) bool {
		return strings.Contains(o.Plain+o.Hint, "bob") || strings.Contains(o.Hint, "rm -rf")
	}
	told := 0
	look := func(what string, in policy.Input, obs state.Observation) {
		t.Helper()
		seen := AssessOnce(obs)
		in.State = seen.State
		for _, d := range []model.Decision{{}, policy.Decide(in, Now), {Remedy: seen.State.Escalation.Remedy, Guards: []model.Guard{{ID: "paused", Verdict: model.Fail, Reason: message}}}} {
			o := statusDescription(loopWithDecision(in, d))
			if strings.Contains(o.Detail, "bob") {
				told++
			}
			if quotes(o) {
				t.Errorf("%s: %+v", what, o)
			}
			for _, g := range model.Failing(d.Guards) {
				if o := in.State.Describe(blockedOrScheduled([]model.Guard{g}, state.Condition{ID: state.RebuildBlocked}, state.Condition{})); quotes(o) {
					t.Errorf("%s: guard %s: %+v", what, g.ID, o)
				}
			}
		}
	}
	for _, e := range state.ErrorDocs() {
		for _, flavor := range []string{"mysql", "mariadb"} {
			in, obs := Broken(), ReplicaObservation()
			obs.Flavor = flavor
			failed := state.ThreadStatus{Running: state.ThreadStopped, Errno: e.Errno, Message: e.Text + message, State: message}
			if obs.Sources[0].Applier = failed; e.Thread == "receiver" {
				obs.Sources[0].Receiver = failed
			}
			look(string(e.Reason), in, obs)
		}
	}
	for _, trouble := range []state.ProbeFailure{state.FailureDown, state.FailureHung, state.FailureDenied, state.FailureFull, state.FailureOther} {
		look(string(trouble), Broken(), state.Observation{Err: message, Failure: trouble})
	}
	for _, a := range []policy.CheckResult{{Checked: true, Problem: message}, {Checked: true, Err: message}} {
		in := Broken()
		setAllCheckResults(reflect.ValueOf(in.Facts).Elem(), a)
		in.Facts.PrimaryErr, in.Lease.Breaker, in.Lease.Pauses = message, model.Breaker{Open: true, Reason: message}, []model.Pause{{By: message, Reason: message}}
		look("facts", in, HealthyObservation(WithApplierError(1032, message)))
	}
	l := &Loop{opts: LoopOptions{Policy: Fixed(Broken().Policy)}, state: Broken().State, decision: policy.Decide(Broken(), Now), cancelReason: message, notBefore: Now.Add(time.Minute)}
	if o := statusDescription(l); quotes(o) || !strings.Contains(o.Detail, "bob") {
		t.Errorf("given up: %+v", o)
	}
	if told < 100 {
		t.Errorf("it was quoted %d times: nothing was tried", told)
	}
}
