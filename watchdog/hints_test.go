package watchdog

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestAdvisedRebuildIsNotRefusedByTheSameGuard(t *testing.T) {
	states := Refusals()
	for _, trouble := range []state.ProbeFailure{state.FailureHung, state.FailureDenied, state.FailureFull, state.FailureOther} {
		states = append(states, Refusal{Name: "trouble: " + string(trouble), Change: func(in *policy.Input) { makeUnobservable(in, trouble) }})
	}
	for _, c := range states {
		in := Broken()
		c.Change(&in)
		for _, g := range model.Failing(policy.Decide(in, Now).Guards) {
			advice := g.Reason + "; " + g.Hint
			override := strings.Contains(advice, "--override "+g.ID)
			if !override && !strings.Contains(advice, "`resilver rebuild`") {
				continue
			}
			again := in
			if again.Manual = true; override {
				again.Override = []string{g.ID}
			}
			for _, still := range model.Failing(policy.Decide(again, Now).Guards) {
				if still.ID == g.ID || still.ID == "server" && !override {
					t.Errorf("%s: %s: %s", c.Name, g.ID, advice)
				}
			}
		}
	}
}

// makeUnobservable changes the input to a server that is not dead, but cannot be probed.
func makeUnobservable(in *policy.Input, trouble state.ProbeFailure) {
	in.Facts.Self = state.Observation{Err: "it says why", Failure: trouble}
	in.Facts.Down = &policy.DownServer{Dead: policy.CheckResult{Checked: true, Err: "it says why"}}
	in.State = AssessOnce(in.Facts.Self).State
}

// TestStatusAdvisesNoUselessRebuild checks that status suggests no rebuild for a fault that a rebuild does not fix,
// unless the server may be dead.
func TestStatusAdvisesNoUselessRebuild(t *testing.T) {
	for name, o := range map[string]state.Observation{
		"hung": {Failure: state.FailureHung}, "denied": {Failure: state.FailureDenied}, "full": {Failure: state.FailureFull}, "other": {Failure: state.FailureOther},
		"many sources": HealthyObservation(func(o *state.Observation) { o.Sources = append(o.Sources, o.Sources[0]) }),
		"group member": HealthyObservation(func(o *state.Observation) { o.GroupMember = true }),
		"unsupported":  HealthyObservation(func(o *state.Observation) { o.Flavor = "drizzle" }),
		"no source":    HealthyObservation(func(o *state.Observation) { o.Sources = nil }),
	} {
		in := Broken()
		in.State = AssessOnce(o).State
		in.Facts = nil
		text, way := formatDescription(statusDescription(loopWithDecision(in, policy.Decide(in, Now)))), in.State.MainCondition().HintOn(in.View.Self)
		if strings.Contains(text, "`resilver rebuild`") || way == "" || !strings.Contains(text, way) {
			t.Errorf("%s: %q", name, text)
		}
	}
}
