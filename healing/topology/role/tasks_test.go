package role

import (
	"testing"

	"resilver/watchdog/state"
)

// No quorum has recorded a primary yet, so only the node's own memory and policy.open_primary decide.
func TestRestartedServerWithoutARecordIsMadeWritableOnlyIfItWas(t *testing.T) {
	for _, c := range []struct{ wasWritable, auto, want bool }{{true, true, true}, {true, false, false}, {false, true, false}} {
		r := &Reconciler{opts: Options{AutoSetWritable: func() bool { return c.auto }}, saved: PersistentState{WasWritable: c.wasWritable}}
		if got := r.mayRestoreWritable(nil, &state.Observation{}); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
