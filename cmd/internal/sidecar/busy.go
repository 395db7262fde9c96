package sidecar

import (
	"fmt"

	"cmp"
)

// Busy returns why this sidecar should not be restarted now, or "" if it can be.
func (s *Sidecar) Busy() string {
	if !s.healerResumed.Load() {
		return "the sidecar is starting"
	}
	if rebuild := s.healer.Running(); rebuild != nil {
		return fmt.Sprintf("rebuild %s of this node is in progress", rebuild.ID)
	}
	return cmp.Or(s.role.WorkInProgress(), s.raft.State().OperationInProgress())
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
