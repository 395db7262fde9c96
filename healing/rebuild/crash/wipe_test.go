package crash

import (
	"slices"
	"testing"

	"resilver/watchdog/sys/testtier"
)

func TestCancelSucceedsOnlyBeforeTheWipe(t *testing.T) {
	testtier.Integration(t)
	for point, succeeds := range map[string]bool{"wipe.ending": true, "wipe.exchanged": false, "stage.begin": false} {
		w := runCell(t, crashCase{order: "wipe", layout: flat, strike: scheduledFault{cancelled, point}})
		if (w.givenUp != "") != succeeds {
			t.Errorf("at %s: cancel succeeds: %t", point, !succeeds)
		}
	}
}

func TestWipeReportsLostSettings(t *testing.T) {
	testtier.Integration(t)
	for strike, want := range map[scheduledFault][]string{
		{}:                         {"max_connections"},
		{cancelled, "stage.begin"}: {"max_connections", "slave_net_timeout"},
	} {
		w := runCell(t, crashCase{order: "wipe", layout: flat, strike: strike})

		var lost []string
		for _, record := range w.history {
			lost = append(lost, record.LostSettings...)
		}
		if !slices.Equal(lost, want) {
			t.Errorf("%v: lost %v, want %v", strike, lost, want)
		}
	}
}
