package sidecar

import (
	"context"
	"fmt"

	"resilver/watchdog/state"
)

// setReplicaReadOnly asks the primary directly: gossip may not show yet that someone has set it
// read-only in order to promote this replica.
func (s *Sidecar) setReplicaReadOnly(ctx context.Context, primary *state.PrimaryRecord, still func() bool) (done bool, err error) {
	ask, cancel := context.WithTimeout(ctx, s.cfg.Probe.Timeout)
	defer cancel()
	answer, err := s.port.Client().State(ask, primary.Node)
	if err != nil {
		return false, fmt.Errorf("ask %s whether it is writable: %w", primary.Node, err)
	}
	if obs := answer.Observation; !obs.Writable() || obs.ServerUUID != primary.Server {
		return false, nil
	}
	err = s.role.Exclusively(ctx, func(ctx context.Context) error {
		if !still() {
			return nil
		}
		err := s.server.SetReadOnly(ctx, true)
		done = err == nil
		return err
	})
	return done, err
}
