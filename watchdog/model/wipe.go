package model

import (
	"resilver/watchdog/state"
)

// Wiped is a node whose data an operator had removed before there was a copy
// (--wipe-first). It is rebuilt until it has data again, whatever its fault is.
type Wiped struct {
	Rebuild string      `json:"rebuild"`
	By      string      `json:"by"`
	Since   state.Stamp `json:"since"`
}

// Condition is what the node is in.
func (w *Wiped) Condition() state.Condition {
	return state.Condition{ID: state.WipedFirst, At: w.Since, By: w.By, Object: w.Rebuild}
}
