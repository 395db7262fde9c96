package state

import (
	"strings"
	"testing"
)

// These conditions are about something else than other nodes' transactions, so an operator does not expect to lose any.
func TestAdviceToAcceptSaysHowToKeepErrantTransactions(t *testing.T) {
	for _, id := range []ID{CrashPossibleLoss, CrashDispute, RepairAtPrimary} {
		hint := Condition{ID: id, Node: "db1", Object: "db2"}.Hint()
		if !strings.Contains(hint, "discards") || !strings.Contains(hint, "`resilver rejoin`") {
			t.Errorf("%s: %s", id, hint)
		}
	}
}
