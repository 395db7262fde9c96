package events

import (
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// The states of managed semi-sync.
const (
	protected   = "protected"
	unprotected = "unprotected"
	unmanaged   = "manual"
)

// semiSyncEvents returns an event if the semi-sync replication that resilver manages has started or stopped protecting
// writes, was turned off, or is flapping. record is the Raft record of the primary, or nil.
func (r *ReportedState) semiSyncEvents(record *state.PrimaryRecord, now time.Time) []model.Event {
	managed := record.ManagedSemiSync()
	if record == nil || managed == nil && r.SemiSync.State == "" {
		return nil
	}

	current := unmanaged
	text := "semi-sync was turned off, because policy.semi_sync is manual"
	switch {
	case managed.Protected():
		current = protected
		text = "writes are protected by semi-sync" + record.Exceptions().Caveat()
	case managed.InUse():
		current = unprotected
		text = "writes are UNPROTECTED and automatic failover is suspended, because " + managed.UnprotectedReason()
	}

	change, report := r.SemiSync.update(now, observedState{name: current}, stateDebounce)
	if !report {
		return nil
	}
	if change.current.name == flapping {
		text = "semi-sync protection is flapping: " + change.flappingSummary()
	}
	return []model.Event{{Time: state.StampOf(change.at), Node: record.Node, Kind: model.EventSemiSync, Text: text}}
}
