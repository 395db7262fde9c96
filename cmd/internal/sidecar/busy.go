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
	if record := s.raft.Primary(); record.Stage() == state.StageDemoting || record.Restoring() != nil {
		return record.RoleChange.Condition().Message()
	}
	return operationInProgress(s.raft.State())
}

// operationInProgress describes the rebuild, test rebuild, backup or restart that holds the cluster's rebuild lease, or
// returns "" if there is none. No sidecar should be restarted during such an operation, because a clone contacts more
// nodes than its donor. It also returns "" if the operation is stuck and may never release the lease.
func operationInProgress(cluster model.ConsensusState) string {
	lease := cluster.ActiveLease()
	// In the critical phase, the holder stops mysqld and replaces its data, and the lease cannot expire. The circuit
	// breaker opens if that phase lasts too long.
	if lease == nil || lease.Phase == model.PhaseCritical && cluster.Breaker.Open {
		return ""
	}
	if lease.Kind() == state.KindRestart {
		return "a restart of mysqld on " + lease.Holder + " is in progress"
	}
	return fmt.Sprintf("rebuild %s of %s from %s is in progress", lease.ID, lease.Holder, lease.Donor)
}

// Retire prepares an idle sidecar for being stopped: it blocks further rebuilds and returns "". If the sidecar is busy,
// Retire returns the reason instead.
func (s *Sidecar) Retire() string {
	if reason := s.Busy(); reason != "" {
		return reason
	}
	if !s.healer.StopIfIdle() {
		return "a rebuild of this node is starting"
	}
	return ""
}
