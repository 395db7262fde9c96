package model

import (
	"resilver/watchdog/state"
)

// IsRollback says that the record is of a rollback.
func (r *Record) IsRollback() bool { return r.Trigger == state.TriggerRollback }

// IsRebuildTrigger says that what this trigger begins is a rebuild: it takes a donor, is
// charged on the budgets, and its failures count.
func IsRebuildTrigger(trigger string) bool {
	return !state.IsDrill(trigger) && trigger != state.TriggerRollback
}
