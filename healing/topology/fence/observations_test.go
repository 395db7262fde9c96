package fence

import (
	"strconv"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestReportOmitsUnacknowledgedCommits: what waits for a replica is not named as what one must have, and is known to be stuck.
func TestReportOmitsUnacknowledgedCommits(t *testing.T) {
	var s observationHistory
	for _, c := range []struct {
		at               int
		waiting, through int
		executed         string
		stuck            int
	}{{1, 0, 5, "1", 0}, {2, 1, 5, "1", 1}, {9, 1, 5, "1", 8}, {10, 3, 6, "1", 0}, {40, 3, 7, "2", 0}, {41, 0, 7, "41", 0}} {
		obs := state.Observation{Reachable: true, Executed: strconv.Itoa(c.at), SemiSync: state.SemiSync{On: true, Waiting: c.waiting, Acknowledged: c.through}}
		s.add(observation{obs, time.Duration(c.at) * time.Second})
		told := s.report(time.Duration(c.at) * time.Second)
		if of := strconv.Itoa(c.at - int(told.GTIDsOlderBy.Seconds())); told.Executed != c.executed || of != c.executed || int(told.AckWait.Seconds()) != c.stuck || !told.SemiSyncActive {
			t.Errorf("at %d: %+v", c.at, told)
		}
	}
}
