package sidecar

import (
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Busy says for what this sidecar should not be restarted now; empty: nothing.
func (s *Sidecar) Busy() string {
	if !s.healerResumed.Load() {
		return "the sidecar is starting"
	}
	if r := s.healer.Running(); r != nil {
		return fmt.Sprintf("rebuild %s of this node is in progress", r.ID)
	}
	if s.role.StopPlanned() {
		return "mysqld is being stopped"
	}
	if record := s.raft.Primary(); record.Stage() == state.StageDemoting {
		return record.RoleChange.Condition().Message()
	}
	return operationInProgress(s.raft.State())
}

// operationInProgress is the rebuild, drill or backup that has the lease, whoever copies from
// whom: a copy asks more nodes than its donor. A lease that is critical for too
// long has opened the breaker, and may stay for ever.
func operationInProgress(s model.ConsensusState) string {
	l := s.ActiveLease()
	if l == nil || l.Phase == model.PhaseCritical && s.Breaker.Open {
		return ""
	}
	if l.Trigger == state.TriggerRestart {
		return "a restart of mysqld on " + l.Holder + " is in progress"
	}
	return fmt.Sprintf("rebuild %s of %s from %s is in progress", l.ID, l.Holder, l.Donor)
}

// Retire is Busy for a caller that ends this sidecar where nothing keeps it: then
// nothing begins here any more.
func (s *Sidecar) Retire() (busy string) {
	if busy = s.Busy(); busy == "" && !s.healer.StopIfIdle() {
		busy = "a rebuild of this node is starting"
	}
	return busy
}
