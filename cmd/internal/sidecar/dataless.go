package sidecar

import (
	"context"
	"time"

	"resilver/healing/rows/dataless"
	"resilver/watchdog/model"
)

// buildDataless builds the tracker of errant GTIDs without data. Its functions use parts that are built later.
func (s *Sidecar) buildDataless() error {
	s.datalessTracker = dataless.New(dataless.Options{
		Node: s.cfg.Node.Name, StateDir: s.cfg.StateDir, MaxReportAge: s.maxReportAge(),
		Server: s.server, Peers: s.peerPort.Client(), LastSeen: s.recorder.LastSeen, View: s.gossip.View,
		Members: func() []string { return s.raft.State().DataNodes() },
		LastPrimaryGTIDs: func() string {
			if signs, _ := s.leaseVoter.Liveness(); signs.Last != nil {
				return signs.Last.Executed
			}
			return ""
		},
		MayChange:   func(node string) bool { return !s.policy().ObserveOnly() && !s.raft.State().PausedOn(node) },
		Busy:        s.isHealing,
		Exclusively: func(ctx context.Context, do func(context.Context) error) error { return s.role.Exclusively(ctx, do) },
		Logger:      s.opts.Logger,
	})
	return nil
}

// datalessGTIDs returns this server's errant GTIDs without data. It does not query the server. It returns none
// while the binary logs cannot be read, because the GTIDs may have been reused.
func (s *Sidecar) datalessGTIDs() model.DatalessGTIDs {
	gtids, err := s.disk.dataless.Read(time.Second, s.datalessTracker.Current)
	if err != nil {
		return model.DatalessGTIDs{}
	}
	return gtids
}
