package donor

import (
	"errors"
	"testing"
	"time"

	"resilver/watchdog/mysql"
)

func TestStalledBackupEndsOnlyIfHarmful(t *testing.T) {
	const redoBytes = 100 << 20
	never := func(int) bool { return false }
	always := func(int) bool { return true }

	for name, c := range map[string]struct {
		locked        func(second int) bool
		redoPerSecond int64
		want          error
		after         int // seconds
	}{
		"blocked in the data files":    {locked: never, redoPerSecond: 1 << 19},
		"blocked with the lock":        {locked: always, want: errStalledWithLock, after: 10},
		"another session's short lock": {locked: func(second int) bool { return second == 40 }},
		"redo log overwritten":         {locked: never, redoPerSecond: 10 << 20, want: errOverrunInStall, after: 13},
	} {
		t.Run(name, func(t *testing.T) {
			var judge stallChecker
			for second := 1; second <= 120; second++ {
				server := mysql.BackupState{BlocksDDL: c.locked(second), LSN: 1<<40 + int64(second)*c.redoPerSecond, RedoBytes: redoBytes}
				if err := judge.check(time.Duration(second)*time.Second, server); err != nil {
					if !errors.Is(err, c.want) || second != c.after {
						t.Errorf("ended after %d s with %v, want %v after %d s", second, err, c.want, c.after)
					}
					return
				}
			}
			if c.want != nil {
				t.Errorf("never ended, want %v", c.want)
			}
		})
	}
}
