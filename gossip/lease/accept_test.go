package lease

import (
	"testing"

	"resilver/watchdog/state"
)

// TestAccept: the last decision is kept, also through a snapshot, and nothing
// else depends on it: a copy of an older release does without it.
func TestAccept(t *testing.T) {
	w := newWorld(t)
	w.want(codeInvalid, w.do(command{Op: opAccept, Reason: "ann"}))
	w.want(codeOK, w.do(command{Op: opAccept, ID: "db1", Reason: "ann"}))
	w.want(codeOK, w.do(command{Op: opAccept, ID: "db2", Reason: "bob"}))
	b, err := w.s.encode()
	if err != nil {
		t.Fatal(err)
	}
	s, err := decodeState(b)
	if err != nil || s.Accepted == nil || s.Accepted.Node != "db2" || s.Accepted.By != "bob" || s.Accepted.At.IsZero() {
		t.Fatalf("%+v, %v", s.Accepted, err)
	}
	s.Accepted = nil
	w.s = s
	a := w.drill("db2", "d", state.TriggerDrill)
	w.want(codeOK, a)
}
