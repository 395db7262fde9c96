package fence

import (
	"strconv"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestReportOmitsUnacknowledgedCommits checks that replicas are not required to have commits that still wait for an
// acknowledgement, and that the report says how long those commits have waited.
func TestReportOmitsUnacknowledgedCommits(t *testing.T) {
	var history observationHistory
	for _, c := range []struct {
		at                    int
		waiting, acknowledged int
		executed              string
		ackWait               int
	}{{1, 0, 5, "1", 0}, {2, 1, 5, "1", 1}, {9, 1, 5, "1", 8}, {10, 3, 6, "1", 0}, {40, 3, 7, "2", 0}, {41, 0, 7, "41", 0}} {
		obs := state.Observation{Reachable: true, Executed: strconv.Itoa(c.at), SemiSync: state.SemiSync{On: true, Waiting: c.waiting, Acknowledged: c.acknowledged}}
		history.add(observation{Observation: obs, at: time.Duration(c.at) * time.Second})
		report := history.report(time.Duration(c.at) * time.Second)
		if observedAt := strconv.Itoa(c.at - int(report.GTIDsOlderBy.Seconds())); report.Executed != c.executed || observedAt != c.executed || int(report.AckWait.Seconds()) != c.ackWait || !report.SemiSyncActive {
			t.Errorf("at %d: %+v", c.at, report)
		}
	}
}
