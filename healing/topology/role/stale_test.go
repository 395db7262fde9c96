package role

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestWithdrawnPositionNeverBecomesOld(t *testing.T) {
	var history primaryHistory
	start := time.Now()
	history.add("db1", &model.LastSeen{Executed: "0-1-2", SemiSyncActive: true}, start)

	for elapsed := time.Second; elapsed < 2*staleAfter; elapsed += time.Second {
		history.add("db1", &model.LastSeen{Executed: "0-1-1", GTIDsOlderBy: elapsed + time.Second, SemiSyncActive: true}, start.Add(elapsed))
		if old := history.oldGTIDsAtFailure(&state.PrimaryRecord{ServerUUID: "db1"}, state.View{}); elapsed >= staleAfter && old != "0-1-1" {
			t.Errorf("after %s the old GTIDs are %q", elapsed, old)
		}
	}
}

// A replica that restarted while the primary was idle cannot have lost a commit that this position lacks.
func TestPositionOfAnIdlePrimaryIsDatedByItsLastReading(t *testing.T) {
	var history primaryHistory
	start := time.Now()
	lastIdle := start.Add(time.Hour)
	history.add("db1", &model.LastSeen{Executed: "0-1-1"}, start)
	history.add("db1", &model.LastSeen{Executed: "0-1-1"}, lastIdle)
	history.add("db1", &model.LastSeen{Executed: "0-1-2"}, lastIdle.Add(time.Second))

	if old := history.oldGTIDsAt("db1", lastIdle.Add(2*time.Second)); old.gtids != "0-1-1" || !old.until.Equal(lastIdle) {
		t.Errorf("got %+v", old)
	}
}
