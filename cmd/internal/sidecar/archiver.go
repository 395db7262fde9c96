package sidecar

import (
	"resilver/config"
	"resilver/healing/backup/archiver"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// newArchiver returns the component that writes the binary log archive.
func (s *Sidecar) newArchiver() *archiver.Archiver {
	return archiver.New(archiver.Options{
		Node:            s.cfg.Node.Name,
		Cluster:         s.cfg.Cluster.Name,
		Config:          func() config.Backup { return s.currentConfig().Backup },
		Server:          s.server,
		Logs:            s.binaryLogs,
		LastObservation: s.lastObservation,
		Unlogged:        func() string { return s.exceptions.Last().Unlogged },
		MaySupply:       s.maySupplyArchive,
		PeerState:       s.replicationPeers().State,
		State:           s.raft.State,
		Update:          s.raft.UpdateBackups,
		Logger:          s.opts.Logger,
	})
}

// maySupplyArchive reports whether this node is a healthy replica whose binary logs have all that it has applied.
func (s *Sidecar) maySupplyArchive() bool {
	primary, self := s.raft.Primary(), s.lastObservation()
	if primary == nil || !self.LogBin || !self.LogUpdates || !s.exceptions.logsEverything() {
		return false
	}
	return s.gossip.View().StateOf(s.cfg.Node.Name, primary.Node, s.maxReportAge()).May(state.HoldOnlyCopy) == state.Yes
}

// binaryLogs returns the binary logs of the local server.
func (s *Sidecar) binaryLogs() (binlog.Logs, error) {
	last, err := s.recorder.LastSeen()
	return binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false).Through(s.server), err
}
