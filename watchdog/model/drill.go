package model

import (
	"slices"

	"resilver/watchdog/state"
)

// IsDrill says that the record is of a drill.
func (r *Record) IsDrill() bool { return state.IsDrill(r.Trigger) }

// LastDrill is the newest drill of the node that passed or failed; nil for
// none that history knows.
func LastDrill(history []Record, node string) *Record {
	i := slices.IndexFunc(history, func(r Record) bool {
		return r.Node == node && r.IsDrill() && (r.Outcome == Passed || r.Outcome == Failed)
	})
	if i < 0 {
		return nil
	}
	return &history[i]
}
