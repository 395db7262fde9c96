package model

import (
	"cmp"
	"fmt"

	"resilver/watchdog/state"
)

// Loss is history that went backwards: the primary lacks what a primary once
// had, and this node may hold it still.
type Loss struct {
	Primary string      `json:"primary"` // its node
	What    string      `json:"what"`
	GTIDs   string      `json:"gtids"` // what is lost there, the first of them; empty: its numbers are given again
	Since   state.Stamp `json:"since"`
	// Settled is the operator's decision that another node's data count; empty
	// before it.
	Settled string `json:"settled"`
}

// Accepted is an operator's decision, after a loss, that the data of a node count.
type Accepted struct {
	Node string      `json:"node"`
	By   string      `json:"by"`
	At   state.Stamp `json:"at"`
}

func (a *Accepted) String() string {
	return fmt.Sprintf("%s declared %s the source of truth at %s", a.By, a.Node, a.At)
}

// Doubt is what follows from a loss. Until an operator has decided nothing is
// rebuilt: these data may be the only copy of what the primary lost. now is the
// present primary, empty where that is not known.
func (l *Loss) Doubt(now string) *state.Condition {
	what := l.What
	if l.GTIDs != "" {
		what += ", and lacks " + l.GTIDs
	}
	if l.Settled != "" {
		return &state.Condition{ID: state.OtherHistory, Since: l.Since, Quoted: what + "; " + l.Settled}
	}
	return &state.Condition{ID: state.HistoryLost, Since: l.Since, Node: cmp.Or(now, l.Primary), Quoted: what}
}
