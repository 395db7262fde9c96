package mysqld

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// Data that was written but not synced is lost only if the host crashes. Unknown settings count as a loss.
func TestCrashRiskDependsOnDurabilityAndHostCrash(t *testing.T) {
	safe, mariaDefault, never := &Durability{1, 1}, &Durability{0, 1}, &Durability{1, 0}
	again := time.Now().Add(-time.Second)
	up, down := state.StampOf(time.Now()), state.StampOf(hostBootTime().Add(-time.Minute))
	for name, c := range map[string]struct {
		last LastSeen
		lost bool
	}{
		"host crash, everything synced":       {LastSeen{PreviousRun: &PreviousRun{LastSeen: down, Durability: safe}}, false},
		"host crash, unsynced binary log":     {LastSeen{PreviousRun: &PreviousRun{LastSeen: down, Durability: mariaDefault}}, true},
		"mysqld crash, unsynced binary log":   {LastSeen{PreviousRun: &PreviousRun{LastSeen: up, Durability: mariaDefault}}, false},
		"mysqld crash, unwritten redo log":    {LastSeen{PreviousRun: &PreviousRun{LastSeen: up, Durability: never}}, true},
		"nothing is known":                    {LastSeen{}, true},
		"only the current settings are known": {LastSeen{Durability: safe}, false},
		"settings changed since the crash":    {LastSeen{Durability: safe, PreviousRun: &PreviousRun{LastSeen: down, Durability: mariaDefault}}, true},
		"crash before the previous run":       {LastSeen{Durability: mariaDefault, PreviousRun: &PreviousRun{LastSeen: up, Durability: mariaDefault}, Observation: state.Observation{StartedAt: again.Add(time.Hour)}}, true},
	} {
		if c.last.Observation.StartedAt.IsZero() {
			c.last.Observation.StartedAt = again
		}
		if why := c.last.CrashRisk(again); (why != "") != c.lost {
			t.Errorf("%s: %q", name, why)
		}
	}
}
