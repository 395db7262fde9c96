package sidecar

import (
	"resilver/healing/rebuild/provision"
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
