package sidecar

import (
	"path/filepath"

	"resilver/healing/topology/role"
	"resilver/watchdog/sys/statedir"
)

// stateFile is a file of state_dir for what outlives the process, and what it costs to lose that.
type stateFile struct{ name, errorMessage string }

var (
	// cures needed no copy, and so no lease: raft knows nothing of them.
	remediesFile = stateFile{"cures.json", "cannot access a state file; recovery actions may be missing from the history"}
	// confirmedFile is the start of mysqld since which the group has said who the primary is:
	// a sidecar that is started without a majority goes on by it.
	confirmedFile = stateFile{"confirmed.json", "cannot access a state file; after a restart the sidecar needs quorum to identify the primary"}
	roleFile      = stateFile{role.StateFile, "cannot access a state file; a primary that was set read-only manually may become writable after its next restart"}
	hookFile      = stateFile{"on-role.json", "cannot access a state file; the node.on_role hook may miss a role change or run twice"}
	// virtualIPFile holds node.virtual_ip, so that a changed or removed key leaves no address behind.
	virtualIPFile = stateFile{"virtual-ip.json", "cannot access a state file; if node.virtual_ip changes, the former address may stay on this host"}
	// correctionsFile holds the failovers from this node that turned out not to be lossless.
	correctionsFile = stateFile{"corrections.json", "cannot access a state file; with an older Raft leader, a failover may be reported as lossless although it was not"}
	// healGateFile says by which setting of the mode this node began to heal.
	healGateFile = stateFile{"heals.json", "cannot access a state file; after a restart the sidecar repeats the doctor checks before it heals"}
)

// loadState reads what an earlier process has kept; what cannot be read is as good as nothing.
func loadState[T any](s *Sidecar, k stateFile) T {
	var is T
	if _, err := statedir.Load(filepath.Join(s.cfg.StateDir, k.name), &is); err != nil {
		s.opts.Logger.Warn(k.errorMessage, "error", err)
		return *new(T)
	}
	return is
}

// saveState replaces the file. If the disk hangs, the newest state is written when it returns, so the caller must
// not modify what afterwards.
func (s *Sidecar) saveState(k stateFile, what any) {
	timeout := statedir.SyncTimeout
	if k == remediesFile || k == confirmedFile { // saved under locks that status and health checks need
		timeout = statedir.ShortTimeout
	}

	err := s.disk.queue(k.name).Write(timeout, func() error {
		// Log the error here, because the caller may have stopped waiting.
		if err := statedir.Store(filepath.Join(s.cfg.StateDir, k.name), what); err != nil {
			s.opts.Logger.Warn(k.errorMessage, "error", err)
		}
		return nil
	})
	if err != nil {
		s.opts.Logger.Warn("a state file will be saved when the disk responds", "file", k.name)
	}
}
