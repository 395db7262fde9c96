package sidecar

import (
	"context"

	"resilver/cmd/internal/standby"
	"resilver/healing/topology/fence"
	"resilver/watchdog/sys/retry"
)

// buildFence builds this node's two parts in the primary lease, which a quorum must keep renewing for the primary to
// stay writable. The holder renews the lease while this node is the primary, and fences mysqld if it cannot. The voter
// answers the primary's renewals. buildFence also saves the settings for the separate fence process, which takes over
// if the sidecar fails.
func (s *Sidecar) buildFence() error {
	files := fence.FileStore{Dir: s.cfg.StateDir, StandbyConfig: standby.ConfigOf(s.cfg)}
	if err := files.UpdateStandbyConfig(); err != nil {
		s.opts.Logger.Warn("the fence process keeps its previous settings", "error", err)
	}
	store := fence.NewBoundedStore(files)
	s.onStop("writes of the primary lease", func() error { store.Wait(); return nil })

	s.skippedAcks = &fence.SkippedAcks{Store: files, ReadCounters: s.server.CommitCounters}
	s.leaseHolder = fence.NewLeaseHolder(fence.Options{
		Node:        standby.Target{Server: s.server, Client: s.peerPort.Client(), LastObservation: s.latest.Observation, Cluster: s.gossip},
		Store:       store,
		DrainMark:   store,
		SkippedAcks: s.skippedAcks,
		Clock:       retry.SinceBoot,
		OnFenced:    s.latest.TriggerProbe,
		Logger:      s.opts.Logger,
	})
	s.leaseVoter = fence.NewLeaseVoter(s.raft.Primary)
	return nil
}

// runLeaseVoter runs the component that votes on renewals of the primary lease, until ctx is cancelled. Whenever the
// primary has stopped renewing its lease, that component probes the primary's mysqld with s.primaryProbe.
func (s *Sidecar) runLeaseVoter(ctx context.Context) error {
	return s.leaseVoter.Run(ctx, s.cfg.Node.Name, s.primaryProbe.Probe)
}
