package role

import (
	"context"
	"testing"

	"resilver/watchdog/state"
)

// busyApplier is a server whose SQL thread makes no progress.
type busyApplier struct {
	Server
	waitsForLock bool
}

func (s busyApplier) ApplierWaitsForLock(context.Context) (bool, error) { return s.waitsForLock, nil }

// A slow DDL statement must not make a replica leave semi-sync.
func TestOnlyALockWaitMakesARunningApplierStuck(t *testing.T) {
	const source = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
	running := state.ThreadStatus{Running: state.ThreadRunning}
	obs := &state.Observation{
		Reachable: true,
		Flavor:    "mysql",
		Executed:  source + ":1-5",
		Sources:   []state.SourceStatus{{Receiver: running, Applier: running, Retrieved: source + ":1-9"}},
	}

	for _, waitsForLock := range []bool{false, true} {
		r := &Reconciler{opts: Options{Server: busyApplier{waitsForLock: waitsForLock}}}
		if stuck := !r.applierStuckSince(t.Context(), obs).IsZero(); stuck != waitsForLock {
			t.Errorf("waits for a lock: %t, stuck: %t", waitsForLock, stuck)
		}
	}
}
