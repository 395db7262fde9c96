package consensus

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestAcceptKeepsTheLastDecision: the last decision is kept.
func TestAcceptKeepsTheLastDecision(t *testing.T) {
	w := newStateFixture(t)
	w.wantCode(codeInvalid, w.do(command{Op: opAccept, Reason: "ann"}))
	w.wantCode(codeOK, w.do(command{Op: opAccept, ID: "db1", Reason: "ann"}))
	w.wantCode(codeOK, w.do(command{Op: opAccept, ID: "db2", Reason: "bob"}))
	if a := w.state.Accepted; a == nil || a.Node != "db2" || a.By != "bob" || a.At.IsZero() {
		t.Errorf("%+v", a)
	}
}

func TestPromotedGTIDsOutlastTheRoleChange(t *testing.T) {
	w := newStateFixture(t)
	record := func(op op, from, node string, change *state.RoleChange) {
		next := &primaryRecord{PrimaryRecord: state.PrimaryRecord{Node: node, ServerUUID: node, RoleChange: change}}
		w.wantCode(codeOK, w.do(command{Op: op, Node: from, Epoch: w.state.Primary.epochOrZero(), Primary: next}))
	}
	record(opSetPrimary, "db1", "db1", nil)
	record(opUpdatePrimary, "db1", "db2", &state.RoleChange{Stage: state.StagePromoting, Position: "0-1-5"})
	record(opUpdatePrimary, "db2", "db2", &state.RoleChange{Stage: state.StageDone})
	if got := w.state.Primary.PromotedGTIDs; got != "0-1-5" {
		t.Errorf("promoted at %q", got)
	}

	// A decision that the role change has overtaken would discard the new primary's data.
	w.do(command{Op: opAccept, ID: "db1", Accepted: &model.Acceptance{}})
	if w.state.Accepted != nil {
		t.Error("a former primary is accepted")
	}
}
