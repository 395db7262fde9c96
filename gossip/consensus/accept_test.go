package consensus

import (
	"testing"
)

// TestAccept: the last decision is kept.
func TestAccept(t *testing.T) {
	w := newWorld(t)
	w.want(codeInvalid, w.do(command{Op: opAccept, Reason: "ann"}))
	w.want(codeOK, w.do(command{Op: opAccept, ID: "db1", Reason: "ann"}))
	w.want(codeOK, w.do(command{Op: opAccept, ID: "db2", Reason: "bob"}))
	if a := w.s.Accepted; a == nil || a.Node != "db2" || a.By != "bob" || a.At.IsZero() {
		t.Errorf("%+v", a)
	}
}
