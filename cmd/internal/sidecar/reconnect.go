package sidecar

import (
	"context"

	"resilver/healing/topology/replication"
	"resilver/watchdog/state"
)

// reconnect restarts this replica's receiver as soon as a restarted primary answers.
func (s *Sidecar) reconnect(ctx context.Context) error {
	r := &replication.Reconnector{Remediator: s.remediator, LastObservation: s.lastObservation, Exclusively: s.role.Exclusively, Reconnect: s.role.Reconnect, Logger: s.o.Logger,
		Primary: func() *state.PrimaryRecord {
			group, progress := s.leases.State(), s.healer.Progress()
			busy := s.scanner.ApplierPaused() || progress != nil && !progress.IsDrill()
			// Managed semi-sync continues during a pause, and commits wait for this replica.
			handsOff := (s.policy().ObserveOnly() || group.PausedOn(s.cfg.Node.Name)) && group.Primary.ManagedSemiSync() == nil
			if busy || handsOff || group.Primary == nil || group.Primary.Node == s.cfg.Node.Name {
				return nil
			}
			return group.Primary
		}}
	return r.Run(ctx)
}
