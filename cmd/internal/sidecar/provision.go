package sidecar

import (
	"context"

	"resilver/healing/rebuild/provision"
	"resilver/watchdog/state"
)

// buildInstaller builds the component that finishes what `resilver install` began.
func (s *Sidecar) buildInstaller() error {
	s.installer = provision.New(provision.Options{
		Node:     s.cfg.Node.Name,
		StateDir: s.cfg.StateDir,
		Raft:     s.raft,
		Phase:    s.firstStartPhase,
		Logger:   s.opts.Logger,
	})
	return nil
}

func (s *Sidecar) runInstaller(ctx context.Context) error { return s.installer.Run(ctx, &daemon{s}) }

// LastObservation implements [provision.Node].
func (d *daemon) LastObservation() state.Observation { return d.latest.Observation() }
