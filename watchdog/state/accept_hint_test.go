package state

import (
	"strings"
	"testing"
)

// TestAdviceToAcceptSaysHowToKeepErrantTransactions covers conditions that are not about other nodes' transactions, so
// that an operator does not expect to lose any.
func TestAdviceToAcceptSaysHowToKeepErrantTransactions(t *testing.T) {
	for _, id := range []ID{CrashPossibleLoss, CrashDispute, RepairAtPrimary} {
		hint := Condition{ID: id, Node: "db1", Object: "db2"}.Hint()
		if !strings.Contains(hint, "discards") || !strings.Contains(hint, "`resilver rejoin`") {
			t.Errorf("%s: %s", id, hint)
		}
	}
}
