package sidecar

import (
	"context"

	"resilver/cmd/internal/shutdown"
	"resilver/watchdog/model"
)

// buildShutdown builds the component that switches over before a planned stop of mysqld.
func (s *Sidecar) buildShutdown() error {
	s.shutdown = &shutdown.Coordinator{
		Role:       s.role,
		Systemd:    s.systemd,
		Config:     s.currentConfig,
		FirstProbe: s.firstProbe,
		Logger:     s.opts.Logger,
	}
	return nil
}

// PrepareShutdown prepares the cluster for a stop of the local mysqld, and returns when mysqld may be stopped. If the
// configuration key policy.switchover_on_shutdown is set, a primary first switches over to a replica. The callers are
// `resilver fence --before-stop` and the processes that supervise mysqld.
func (d *daemon) PrepareShutdown(ctx context.Context) (model.ShutdownResult, error) {
	return d.shutdown.Prepare(ctx), nil
}
