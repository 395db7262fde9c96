package crash

import (
	"slices"
	"testing"

	"resilver/watchdog/sys/testtier"
)

func TestCancelSucceedsOnlyBeforeTheWipe(t *testing.T) {
	testtier.Integration(t)
	for point, succeeds := range map[string]bool{"wipe.ending": true, "wipe.exchanged": false, "stage.begin": false} {
		h := runCase(t, crashCase{order: "wipe", layout: flatLayout, fault: scheduledFault{cancelled, point}})
		if (h.cancelledID != "") != succeeds {
			t.Errorf("at %s: cancel succeeds: %t", point, !succeeds)
		}
	}
}

func TestWipeReportsLostSettings(t *testing.T) {
	testtier.Integration(t)
	for fault, want := range map[scheduledFault][]string{
		{}:                         {"max_connections"},
		{cancelled, "stage.begin"}: {"max_connections", "slave_net_timeout"},
	} {
		h := runCase(t, crashCase{order: "wipe", layout: flatLayout, fault: fault})

		var lost []string
		for _, record := range h.history {
			lost = append(lost, record.LostSettings...)
		}
		if !slices.Equal(lost, want) {
			t.Errorf("%v: lost %v, want %v", fault, lost, want)
		}
	}
}
