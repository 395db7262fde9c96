package sidecar

import (
	"time"

	"resilver/healing/rows/dataless"
	"resilver/healing/rows/schemadiff"
	"resilver/healing/topology/historyloss"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// buildDataChecks builds the components that detect differences from the primary's data while replication looks
// healthy. They look for transactions that a server has lost, for errant transactions and for schema differences.
func (s *Sidecar) buildDataChecks() (err error) {
	s.historyLoss, err = historyloss.New(historyloss.Options{
		Files:        s.files,
		Node:         s.cfg.Node.Name,
		Interval:     s.cfg.Probe.Interval,
		MaxReportAge: s.maxReportAge(),
		Policy:       s.policy,
		LastSeen:     s.recorder,
		Server:       s.server,
		Binlogs:      s.server,
		Cluster:      s.gossip,
		Leases:       s.raft,
		Peers:        s.replicationPeers(),
		Origin:       s.peerPort.Client().TransactionOrigin,
		Logger:       s.opts.Logger,
	})
	if err != nil {
		return err
	}

	schemaCheckInterval := func() time.Duration { return s.currentConfig().Verify.Census }
	s.errantDetector = schemadiff.NewErrantDetector(schemadiff.ErrantDetectorOptions{
		Interval: schemaCheckInterval,
		DataID:   s.historyLoss.DataID,
		Files:    s.files,
		Logger:   s.opts.Logger,
	})
	s.schemaChecker = schemadiff.New(schemadiff.Options{
		Interval:    schemaCheckInterval,
		PrimaryOnly: func() []string { return s.currentConfig().Verify.PrimaryOnly },
		DataID:      s.historyLoss.DataID,
		Server:      s.server,
		Peers:       s.peerPort.Client(),
		Files:       s.files,
		Logger:      s.opts.Logger,
	})
	return nil
}

// missingDataConditions returns the conditions that show that this node may lack data that the primary has.
func (s *Sidecar) missingDataConditions() []state.Condition {
	return nonNilConditions(
		s.historyLoss.DataCondition(),
		s.repairCondition(),
		s.schemaChecker.DataCondition(),
		s.scanner.DataCondition(),
	)
}

func nonNilConditions(conditions ...*state.Condition) (present []state.Condition) {
	for _, c := range conditions {
		if c != nil {
			present = append(present, *c)
		}
	}
	return present
}

// repairCondition returns a health condition if rows of this node were repaired and have not been verified against the
// primary since. Otherwise it returns nil.
func (s *Sidecar) repairCondition() *state.Condition {
	dir := s.datadir()
	if dir == "" {
		return nil
	}
	return s.disk.repairs.Latest(func() *state.Condition { return s.scanner.UnverifiedRepairs(dir) })
}

// datadir returns the last known datadir of the local mysqld, or "" if the sidecar has never seen that server.
func (s *Sidecar) datadir() string {
	last, err := s.recorder.LastSeen()
	if err != nil {
		return ""
	}
	return last.Datadir
}

// buildDataless builds the tracker of errant transactions that change no data, such as FLUSH SLOW LOGS on a replica.
func (s *Sidecar) buildDataless() error {
	s.datalessTracker = dataless.New(dataless.Options{
		Node:         s.cfg.Node.Name,
		Files:        s.files,
		MaxReportAge: s.maxReportAge(),
		Server:       s.server,
		Peers:        s.peerPort.Client(),
		LastSeen:     s.recorder.LastSeen,
		View:         s.gossip.View,
		Members:      func() []string { return s.raft.State().DataNodes() },
		LastPrimaryGTIDs: func() string {
			if signs, _ := s.leaseVoter.Liveness(); signs.Last != nil {
				return signs.Last.Executed
			}
			return ""
		},
		MayChange: func(node string) bool { return !s.policy().ObserveOnly() && !s.raft.State().PausedOn(node) },
		Logger:    s.opts.Logger,
	})
	return nil
}

// datalessGTIDs returns the GTIDs of this server's errant transactions that change no data, such as FLUSH SLOW LOGS. It
// does not query the server, but checks in the binary logs that those GTIDs still name the same transactions. It
// returns none while the logs cannot be read.
func (s *Sidecar) datalessGTIDs() model.DatalessGTIDs {
	gtids, err := s.disk.dataless.Read(time.Second, s.datalessTracker.Current)
	if err != nil {
		return model.DatalessGTIDs{}
	}
	return gtids
}
