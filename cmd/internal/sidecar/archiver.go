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
		Node:      s.cfg.Node.Name,
		Cluster:   s.cfg.Cluster.Name,
		Config:    func() config.Backup { return s.currentConfig().Backup },
		Server:    s.server,
		Logs:      s.binaryLogs,
		Unlogged:  func() string { return s.exceptions.Last().Unlogged },
		MaySupply: s.maySupplyArchive,
		PeerState: s.replicationPeers().State,
		State:     s.raft.State,
		Evidence:  s.keeper.Evidence,
		Update:    s.raft.UpdateBackups,
		Logger:    s.opts.Logger,

		ReadBarrier:     s.raft.ReadBarrier,
		EncryptingPeers: s.keeper.EncryptingPeers,
	})
}

// maySupplyArchive reports whether this node is healthy, and filters nothing out of its data or its binary logs.
func (s *Sidecar) maySupplyArchive() bool {
	return s.exceptions.LogsEverything() && s.latest.State().May(state.HoldOnlyCopy) == state.Yes
}

// binaryLogs returns the binary logs of the local server.
func (s *Sidecar) binaryLogs() (binlog.Logs, error) {
	last, err := s.recorder.LastSeen()
	return binlog.LogsOf(last.Datadir, last.Paths, "log_bin", false).Through(s.server), err
}
