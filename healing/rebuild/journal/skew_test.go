package journal

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

func TestWrongClockHidesNeitherAFailoverNorARestart(t *testing.T) {
	var j Journal
	j.Record.Started, j.EarlierFailovers = state.StampOf(time.Now()), []uint64{3}
	j.OfflineSince, j.OfflineRun = j.Record.Started, "old"

	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		at := time.Now().Add(skew)
		failover := func(epoch uint64) state.RoleChange {
			return state.RoleChange{StartEpoch: epoch, Failover: &state.Failover{WritableAt: state.StampOf(at)}}
		}
		if !j.StartedAfter(failover(3)) || j.StartedAfter(failover(9)) {
			t.Errorf("skew %s: the failovers are ordered by the clock", skew)
		}
		restarted := func(run state.RunID) bool {
			return j.RestartedSinceOffline(state.Observation{RunID: run, StartedAt: at})
		}
		if restarted("old") || !restarted("new") {
			t.Errorf("skew %s: the restart is judged by the clock", skew)
		}
	}
}
