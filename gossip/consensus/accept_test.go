package consensus

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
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

func TestPromotedGTIDsOutlastTheRoleChange(t *testing.T) {
	w := newWorld(t)
	record := func(op op, from, node string, change *state.RoleChange) {
		next := &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: node, ServerUUID: node, RoleChange: change}}
		w.want(codeOK, w.do(command{Op: op, Node: from, Epoch: w.s.Primary.epochOrZero(), Primary: next}))
	}
	record(opPrimary, "db1", "db1", nil)
	record(opSwitch, "db1", "db2", &state.RoleChange{Stage: state.StagePromoting, Position: "0-1-5"})
	record(opSwitch, "db2", "db2", &state.RoleChange{Stage: state.StageDone})
	if got := w.s.Primary.PromotedGTIDs; got != "0-1-5" {
		t.Errorf("promoted at %q", got)
	}

	// A decision that the role change has overtaken would discard the new primary's data.
	w.do(command{Op: opAccept, ID: "db1", Accepted: &model.Acceptance{}})
	if w.s.Accepted != nil {
		t.Error("a former primary is accepted")
	}
}
