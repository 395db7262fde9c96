package sidecar

import (
	"context"
	"slices"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/topology/liveness"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// buildLiveness builds the monitor for hung disks and stalled commits, and the probe of the primary's SQL port.
func (s *Sidecar) buildLiveness() error {
	s.commitMonitor = &liveness.CommitMonitor{
		LastObservation: s.lastObservation,
		WaitingCommits:  s.server.WaitingCommits,
		Disk:            liveness.HostDisk{},
		Directories: func() []string {
			last, _ := s.recorder.LastSeen() // the recorder has logged the error
			return last.CommitDirectories()
		},
	}

	s.primaryProbe = &liveness.PrimaryProbe{
		View:            s.gossip.View,
		LastObservation: s.lastObservation,
		LeaseOverdue:    func() bool { return s.role.LeaseOverdue() }, // s.role is built later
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

// livenessConditions returns what keeps clients from committing on this node although its mysqld runs.
func (s *Sidecar) livenessConditions() []state.Condition {
	found := slices.Concat(s.commitMonitor.Conditions(), []state.Condition{s.crashLoopCondition()})

	view := s.gossip.View()
	if view.Primary != nil && view.Primary.Node == view.Self && view.Nodes[view.Self].Reachable {
		found = append(found, view.SQLPortCondition(s.maxReportAge()))
	}
	return slices.DeleteFunc(found, func(c state.Condition) bool { return c.ID == "" })
}

// A server is in a crash loop if it has crashed crashLoopCount times within crashLoopWindow.
const (
	crashLoopCount  = 3
	crashLoopWindow = 10 * time.Minute
)

// crashLoopCondition returns the CrashLoop condition if mysqld keeps crashing, and otherwise the zero condition.
func (s *Sidecar) crashLoopCondition() state.Condition {
	count := s.crashes.CrashesSince(time.Now().Add(-crashLoopWindow))
	if count < crashLoopCount {
		return state.Condition{}
	}
	return state.Condition{ID: state.CrashLoop, N: crashLoopCount, Span: state.SecondsOf(crashLoopWindow)}
}
