package sidecar

import (
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Busy returns why this sidecar should not be restarted now, or "" if it can be.
func (s *Sidecar) Busy() string {
	if !s.healerResumed.Load() {
		return "the sidecar is starting"
	}
	if rebuild := s.healer.Running(); rebuild != nil {
		return fmt.Sprintf("rebuild %s of this node is in progress", rebuild.ID)
	}
	if s.role.StopPlanned() {
		return "mysqld is being stopped"
	}
	if record := s.raft.Primary(); record.Stage() == state.StageDemoting {
		return record.RoleChange.Condition().Message()
	}
	return operationInProgress(s.raft.State())
}

// operationInProgress describes the rebuild, drill, backup or restart that holds the rebuild lease, or returns "". It
// concerns every node, because a clone contacts more nodes than its donor. It ignores a lease that has been in its
// critical phase for so long that the circuit breaker has opened, because that lease may never be released.
func operationInProgress(cluster model.ConsensusState) string {
	lease := cluster.ActiveLease()
	if lease == nil || lease.Phase == model.PhaseCritical && cluster.Breaker.Open {
		return ""
	}
	if lease.Trigger == state.TriggerRestart {
		return "a restart of mysqld on " + lease.Holder + " is in progress"
	}
	return fmt.Sprintf("rebuild %s of %s from %s is in progress", lease.ID, lease.Holder, lease.Donor)
}

// Retire prepares the sidecar for being stopped. It returns why the sidecar is busy, or "" if it is idle; in that case
// the sidecar starts no further rebuild.
func (s *Sidecar) Retire() string {
	if reason := s.Busy(); reason != "" {
		return reason
	}
	if !s.healer.StopIfIdle() {
		return "a rebuild of this node is starting"
	}
	return ""
}
