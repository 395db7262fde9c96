package backup

import "testing"

func TestInvariant21RestoreDoesNotPassAHoleOfAnOldRelease(t *testing.T) {
	h := newTestTimeline(t, newStore(t), false, "orders", 1, 0)
	h.backup("b1", 1)
	h.segment(10.5, 3, 4)
	h.sequence++
	h.segment(15, 12, 15)
	h.segment(25, 25)

	if w := h.judge().Windows[0]; w.Oldest() == nil || !w.Until.Equal(at(10.5)) {
		t.Errorf("the window ends at %s, want %s", w.Until, at(10.5))
	}
	h.requireRestores(toTime(10), "b1", 2)
	for _, req := range []RecoveryRequest{{}, RecoveryRequest{}.from("b1"), toTime(14), toTime(25), h.before(4)} {
		h.requireFails(req, "lacks 01010101-0101-0101-0101-010101010101:13", ErrDamaged)
	}
}

// A segment whose Until follows its last commit has all that the primary had.
func TestNumberThatThePrimaryNeverUsedIsNoHole(t *testing.T) {
	h := newTestTimeline(t, newStore(t), false, "orders", 1, 0)
	h.backup("b1", 1)
	h.sequence++
	h.segment(10.5, 3, 4)
	h.segment(15, 12, 15)
	h.requireRestores(RecoveryRequest{}, "b1", 4)
}
