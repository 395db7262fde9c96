package state

import (
	"testing"
	"time"
)

func TestClockOffset(t *testing.T) {
	report := func(second int, age time.Duration) NodeView {
		return NodeView{Report: Report{Time: StampOf(clock(second))}, Age: age, HasReport: true}
	}
	view := View{
		Nodes: map[string]NodeView{
			"in sync":    report(-1, time.Second),
			"in transit": report(-1, 0),
			"dead":       report(-600, 10*time.Minute),
			"ahead":      report(3590, 10*time.Second),
			"behind":     report(-3600, 0),
			"unreported": {},
		},
		Arbiters: map[string]NodeView{"self": report(0, 0)},
	}

	for node, want := range map[string]ClockOffset{"in sync": 0, "in transit": 0, "dead": 0, "ahead": 3600, "behind": -3600, "unreported": 0} {
		if got, known := view.ClockOffset(node, "self"); got != want || known == (node == "unreported") {
			t.Errorf("%s: %d, %t; want %d", node, got, known, want)
		}
	}
}
