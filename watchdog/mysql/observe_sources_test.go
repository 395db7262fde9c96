package mysql

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestThreadErrorNamesTheWorkerThatFailedFirst checks that the failed worker's error is reported, not that of the
// workers that stopped afterwards to keep the commit order. This was seen on MySQL 9.7 with four workers under load.
func TestThreadErrorNamesTheWorkerThatFailedFirst(t *testing.T) {
	const gtid = "72c6865e-e715-11f1-8c17-02fc00000001:75"
	at := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	cause := errorDetail{thread: "applier", errno: 1032, at: at.Add(time.Millisecond),
		message: "Worker 1 failed executing transaction '" + gtid + "' at source log b.000001, end_log_pos 4; Could not execute Update_rows event on table lab.t"}
	laterWorker := errorDetail{thread: "applier", errno: errnoStoppedByOtherWorker, at: at, message: "Replica worker has stopped after at least one previous worker"}
	for name, shown := range map[string]int{"the cause was shown": 1032, "a later worker was shown": errnoStoppedByOtherWorker} {
		status := state.ThreadStatus{Running: state.ThreadStopped, Errno: shown, Message: "Coordinator stopped"}
		refineThreadError(&status, "applier", "", []errorDetail{laterWorker, cause})
		if status.Errno != 1032 || status.Message != cause.message || status.GTID != gtid {
			t.Errorf("%s: refined to %d %q at %q", name, status.Errno, status.Message, status.GTID)
		}
	}
	status := state.ThreadStatus{Errno: errnoStoppedByOtherWorker, Message: "Coordinator stopped"}
	if refineThreadError(&status, "applier", "", []errorDetail{laterWorker}); status.Errno != errnoStoppedByOtherWorker {
		t.Errorf("without a cause it became %d", status.Errno)
	}
}
