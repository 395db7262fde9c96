package mysqld

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestWhatACrashMayCost: what was written and not synced is lost with the machine alone, and
// what is not known counts as lost.
func TestWhatACrashMayCost(t *testing.T) {
	safe, mariaDefault, never := &Flushes{1, 1}, &Flushes{0, 1}, &Flushes{1, 0}
	again := time.Now().Add(-time.Second)
	up, down := state.StampOf(time.Now()), state.StampOf(bootedAt().Add(-time.Minute))
	for name, c := range map[string]struct {
		last Last
		lost bool
	}{
		"all is synced, the machine died":       {Last{Before: &Run{down, safe}}, false},
		"the machine died":                      {Last{Before: &Run{down, mariaDefault}}, true},
		"mysqld alone died":                     {Last{Before: &Run{up, mariaDefault}}, false},
		"mysqld alone died, and does not write": {Last{Before: &Run{up, never}}, true},
		"nothing is known":                      {Last{}, true},
		"by what it does now":                   {Last{Flushes: safe}, false},
		"set otherwise since":                   {Last{Flushes: safe, Before: &Run{down, mariaDefault}}, true},
		"the crash was an earlier one":          {Last{Flushes: mariaDefault, Before: &Run{up, mariaDefault}, Observation: state.Observation{StartedAt: again.Add(time.Hour)}}, true},
	} {
		if c.last.Observation.StartedAt.IsZero() {
			c.last.Observation.StartedAt = again
		}
		if why := c.last.MayLack(again); (why != "") != c.lost {
			t.Errorf("%s: %q", name, why)
		}
	}
}
