package sidecar

import (
	"context"

	"resilver/healing/node/mysqld"
	"resilver/healing/topology/liveness"
	"resilver/watchdog/mysql"
)

// buildLiveness builds the monitor for hung disks and stalled commits, and the probe of the primary's SQL port.
func (s *Sidecar) buildLiveness() error {
	s.commitMonitor = &liveness.CommitMonitor{
		LastObservation: s.latest.Observation,
		WaitingCommits:  s.server.WaitingCommits,
		Disk:            liveness.HostDisk{},
		Directories: func() []string {
			last, _ := s.recorder.LastSeen() // the recorder has logged the error
			return last.CommitDirectories()
		},
	}

	s.primaryProbe = &liveness.PrimaryProbe{
		View:            s.gossip.View,
		LastObservation: s.latest.Observation,
		LeaseOverdue:    s.leaseVoter.Overdue,
		ReadOnly:        mysql.SourceIsReadOnly,
		Connect:         mysql.ProbeTCP,
		Address: func(ctx context.Context, node string) (string, error) {
			peer, err := s.replicationPeers().State(ctx, node)
			return peer.Observation.Address, err
		},
		Source: func(ctx context.Context) (mysql.SourceConfig, error) {
			source, err := mysqld.LiveServer{Server: s.server}.SourceConfig(ctx)
			if err != nil {
				return source, err
			}
			return s.preflight.WithPassword(source), nil
		},
	}
	return nil
}
