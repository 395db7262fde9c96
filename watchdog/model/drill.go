package model

import (
	"slices"

	"resilver/watchdog/state"
)

// Drill says that the record is of a drill.
func (r *Record) Drill() bool { return state.Drill(r.Trigger) }

// LastDrill is the newest drill of the node that passed or failed; nil for
// none that history knows.
func LastDrill(history []Record, node string) *Record {
	i := slices.IndexFunc(history, func(r Record) bool {
		return r.Node == node && r.Drill() && (r.Outcome == Passed || r.Outcome == Failed)
	})
	if i < 0 {
		return nil
	}
	return &history[i]
}
