package sidecar

import (
	"context"

	"resilver/healing/node/threads"
	"resilver/healing/topology/replication"
	"resilver/watchdog/state"
)

// runReconnector restarts this replica's receiver as soon as a restarted primary answers.
func (s *Sidecar) runReconnector(ctx context.Context) error {
	r := &replication.Reconnector{
		Remediator:      s.remediator,
		LastObservation: s.lastObservation,
		Primary:         s.primaryToReconnectTo,
		Reconnect: func(ctx context.Context) error {
			defer s.loop.TriggerProbe()
			return s.threads.RestartReceiver(ctx, threads.Reconnect, nil)
		},
		Logger: s.opts.Logger,
	}
	return r.Run(ctx)
}

func (s *Sidecar) primaryToReconnectTo() *state.PrimaryRecord {
	cluster := s.raft.State()
	record := cluster.Primary

	// Managed semi-sync continues during a pause, and commits wait for this replica.
	handsOff := (s.policy().ObserveOnly() || cluster.PausedOn(s.cfg.Node.Name)) && record.ManagedSemiSync() == nil
	if s.isHealing() || handsOff || record == nil || record.Node == s.cfg.Node.Name {
		return nil
	}
	return record
}
