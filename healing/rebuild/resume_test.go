package rebuild

import (
	"strings"
	"testing"

	"resilver/healing/journal"
	"resilver/watchdog/state"
)

// TestAhead: what is left to do after a crash in or after stop.
func TestAhead(t *testing.T) {
	for _, c := range []struct {
		step state.Step
		done bool
		want string
	}{
		{state.StepStop, true, "swap start attach verify"},
		{state.StepSwap, false, "swap start attach verify"},
		{state.StepSwap, true, "start attach verify"},
		{state.StepStart, false, "start attach verify"},
		{state.StepAttach, true, "verify"},
		{state.StepVerify, false, "verify"},
		{state.StepVerify, true, ""},
	} {
		r := Rebuild{j: journal.Journal{Step: c.step, Done: c.done}}
		var got []string
		for _, s := range r.ahead() {
			got = append(got, string(s.name))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s, done %t: ahead are %v, want %s", c.step, c.done, got, c.want)
		}
	}
}
