package state

import (
	"testing"
	"time"
)

func TestFaultKeepsItsAgeWhenTheClockIsSet(t *testing.T) {
	for name, in := range map[string]Inputs{
		"a stopped thread": {Current: observation(onApplier(1032, "Can't find record"))},
		"a finding":        {Current: observation(), DataConditions: []Condition{{ID: ObjectsMissing, Since: StampOf(clock(0))}}},
	} {
		for _, step := range []time.Duration{-72 * time.Hour, 72 * time.Hour} {
			in.ClockSteps = 0
			_, m := Assess(Memory{}, in, clock(0))

			in.ClockSteps = step
			for _, seconds := range []int{10, 20} {
				var s State
				now := clock(seconds).Add(step)
				s, m = Assess(m, in, now)
				if age := now.Sub(s.Since.Time); age != time.Duration(seconds)*time.Second {
					t.Errorf("%s, step %s: %s old after %d s", name, step, age, seconds)
				}
			}
		}
	}
}

func TestFindingFromTheFutureAgesFromItsFirstPass(t *testing.T) {
	in := Inputs{Current: observation(), DataConditions: []Condition{{ID: ObjectsMissing, Since: StampOf(clock(9000))}}}
	_, m := Assess(Memory{}, in, clock(0))
	if s, _ := Assess(m, in, clock(10)); !s.Since.Equal(clock(0)) {
		t.Errorf("since %s", s.Since)
	}
}

func TestLostHistoryKeepsTheDateOfItsAccept(t *testing.T) {
	accepted := StampOf(clock(9000))
	in := Inputs{Current: observation(), DataConditions: []Condition{{ID: HistoryLost, Since: accepted}}}
	if s, _ := Assess(Memory{}, in, clock(0)); !s.Get(HistoryLost).Since.Equal(accepted.Time) {
		t.Errorf("since %s", s.Get(HistoryLost).Since)
	}
}
