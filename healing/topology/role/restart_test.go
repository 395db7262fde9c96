package role

import (
	"log/slog"
	"testing"

	"resilver/healing/topology/fence"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// The installation leaves MySQL read-only by a statement, which otherwise means that an operator wants it so.
func TestFirstPrimaryBecomesWritableAfterItsInstallation(t *testing.T) {
	for _, firstPrimary := range []bool{true, false} {
		installed := &Reconciler{
			saved: PersistentState{WasWritable: true},
			opts: Options{
				Consensus:    fixedRecord{},
				LeaseHolder:  fence.NewLeaseHolder(fence.Options{Store: fence.FileStore{Dir: t.TempDir()}, Clock: retry.SinceBoot, Logger: slog.New(slog.DiscardHandler)}),
				FirstPrimary: func() bool { return firstPrimary }, AutoSetWritable: func() bool { return true }, OutOfService: func() bool { return false },
			},
		}
		next := installed.nextTask(nil, &state.Observation{Reachable: true, ReadOnly: true, MadeReadOnly: true})
		if (next == taskRestoreWritable) != firstPrimary {
			t.Errorf("first primary: %t; the task is %d", firstPrimary, next)
		}
	}
}
