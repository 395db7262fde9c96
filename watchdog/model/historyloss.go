package model

import (
	"cmp"
	"fmt"

	"resilver/watchdog/state"
)

// HistoryLoss is history that went backwards: the primary lacks what a primary once
// had, and this node may hold it still.
type HistoryLoss struct {
	Primary     string      `json:"primary"` // its node
	Description string      `json:"what"`
	GTIDs       string      `json:"gtids"` // what is lost there, the first of them; empty: its numbers are given again
	Since       state.Stamp `json:"since"`
	// Resolution is the operator's decision that another node's data count; empty
	// before it.
	Resolution string `json:"settled"`
}

// Acceptance is an operator's decision, after a loss, that the data of a node count.
type Acceptance struct {
	Node string      `json:"node"`
	By   string      `json:"by"`
	At   state.Stamp `json:"at"`
}

func (a *Acceptance) String() string {
	return fmt.Sprintf("%s declared %s the source of truth at %s", a.By, a.Node, a.At)
}

// DataCondition is what follows from a loss. Until an operator has decided nothing is
// rebuilt: these data may be the only copy of what the primary lost. now is the
// present primary, empty where that is not known.
func (l *HistoryLoss) DataCondition(now string) *state.Condition {
	what := l.Description
	if l.GTIDs != "" {
		what += ", and lacks " + l.GTIDs
	}
	if l.Resolution != "" {
		return &state.Condition{ID: state.DiscardedHistory, Since: l.Since, Quoted: what + "; " + l.Resolution}
	}
	return &state.Condition{ID: state.HistoryLost, Since: l.Since, Node: cmp.Or(now, l.Primary), Quoted: what}
}
