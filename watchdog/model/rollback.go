package model

import (
	"resilver/watchdog/state"
)

// Rollback says that the record is of a rollback.
func (r *Record) Rollback() bool { return r.Trigger == state.TriggerRollback }

// Copies says that what this trigger begins is a rebuild: it takes a donor, is
// charged on the budgets, and its failures count.
func Copies(trigger string) bool { return !state.Drill(trigger) && trigger != state.TriggerRollback }
