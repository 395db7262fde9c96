package watchdog

import (
	"strings"
	"testing"

	"resilver/watchdog/state"
)

// TestNoAdviceLeadsInACircle: where a refusal names `resilver rebuild`, that does not
// end at the same guard in the very same state.
func TestNoAdviceLeadsInACircle(t *testing.T) {
	states := refusals()
	for _, trouble := range []state.Trouble{state.TroubleHung, state.TroubleDenied, state.TroubleFull, state.TroubleOther} {
		states = append(states, refusal{name: "trouble: " + string(trouble), spoil: func(in *Input) { unseen(in, trouble) }})
	}
	for _, c := range states {
		in := broken()
		c.spoil(&in)
		for _, g := range Failing(Decide(in, now).Guards) {
			advice := g.Reason + "; " + g.Cure
			override := strings.Contains(advice, "--override "+g.ID)
			if !override && !strings.Contains(advice, "`resilver rebuild`") {
				continue
			}
			again := in
			if again.Manual = true; override {
				again.Override = []string{g.ID}
			}
			for _, still := range Failing(Decide(again, now).Guards) {
				if still.ID == g.ID || still.ID == "server" && !override {
					t.Errorf("%s: %s: %s", c.name, g.ID, advice)
				}
			}
		}
	}
}

// unseen is a server that is not dead, and cannot be looked at.
func unseen(in *Input, trouble state.Trouble) {
	in.Facts.Self = state.Observation{Err: "it says why", Trouble: trouble}
	in.Facts.Down = &Down{Dead: Answer{Asked: true, Err: "it says why"}}
	in.State = once(in.Facts.Self).State
}

// TestStatusNamesNoRefusedRebuild: what `status` says of a server that a rebuild does not
// cure names none, unless it may be dead.
func TestStatusNamesNoRefusedRebuild(t *testing.T) {
	for name, o := range map[string]state.Observation{
		"hung": {Trouble: state.TroubleHung}, "denied": {Trouble: state.TroubleDenied}, "full": {Trouble: state.TroubleFull}, "other": {Trouble: state.TroubleOther},
		"many sources": seen(func(o *state.Observation) { o.Sources = append(o.Sources, o.Sources[0]) }),
		"group member": seen(func(o *state.Observation) { o.GroupMember = true }),
		"unsupported":  seen(func(o *state.Observation) { o.Flavor = "drizzle" }),
		"no source":    seen(func(o *state.Observation) { o.Sources = nil }),
	} {
		in := broken()
		in.State = once(o).State
		in.Facts = nil
		text, way := line(said(looping(in, Decide(in, now)))), in.State.Chief().CureOn(in.View.Self)
		if strings.Contains(text, "`resilver rebuild`") || way == "" || !strings.Contains(text, way) {
			t.Errorf("%s: %q", name, text)
		}
	}
}
