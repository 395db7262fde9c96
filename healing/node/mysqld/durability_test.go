package mysqld

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestCrashRiskDependsOnDurabilityAndHostCrash: what was written and not synced is lost with the machine alone, and
// what is not known counts as lost.
func TestCrashRiskDependsOnDurabilityAndHostCrash(t *testing.T) {
	safe, mariaDefault, never := &Durability{1, 1}, &Durability{0, 1}, &Durability{1, 0}
	again := time.Now().Add(-time.Second)
	up, down := state.StampOf(time.Now()), state.StampOf(hostBootTime().Add(-time.Minute))
	for name, c := range map[string]struct {
		last LastSeen
		lost bool
	}{
		"all is synced, the machine died":       {LastSeen{PreviousRun: &PreviousRun{down, safe}}, false},
		"the machine died":                      {LastSeen{PreviousRun: &PreviousRun{down, mariaDefault}}, true},
		"mysqld alone died":                     {LastSeen{PreviousRun: &PreviousRun{up, mariaDefault}}, false},
		"mysqld alone died, and does not write": {LastSeen{PreviousRun: &PreviousRun{up, never}}, true},
		"nothing is known":                      {LastSeen{}, true},
		"by what it does now":                   {LastSeen{Durability: safe}, false},
		"set otherwise since":                   {LastSeen{Durability: safe, PreviousRun: &PreviousRun{down, mariaDefault}}, true},
		"the crash was an earlier one":          {LastSeen{Durability: mariaDefault, PreviousRun: &PreviousRun{up, mariaDefault}, Observation: state.Observation{StartedAt: again.Add(time.Hour)}}, true},
	} {
		if c.last.Observation.StartedAt.IsZero() {
			c.last.Observation.StartedAt = again
		}
		if why := c.last.CrashRisk(again); (why != "") != c.lost {
			t.Errorf("%s: %q", name, why)
		}
	}
}
