package sidecar

import (
	"path/filepath"

	"resilver/healing/topology/role"
	"resilver/watchdog/sys/statedir"
)

// stateFile is a JSON file in state_dir that keeps state across restarts of the sidecar.
type stateFile struct {
	name         string
	errorMessage string // logged if the file cannot be read or written; it names the consequence
}

var (
	// remediesFile holds the recovery actions that needed no clone. They take no lease, so Raft has no record of them.
	remediesFile = stateFile{
		name:         "cures.json",
		errorMessage: "cannot access a state file; recovery actions may be missing from the history",
	}
	// confirmedFile holds the start time of the mysqld process for which a quorum has confirmed the primary. A
	// sidecar that restarts without a quorum relies on it.
	confirmedFile = stateFile{
		name:         "confirmed.json",
		errorMessage: "cannot access a state file; after a restart the sidecar needs quorum to identify the primary",
	}
	roleFile = stateFile{
		name:         role.StateFile,
		errorMessage: "cannot access a state file; a primary that was set read-only manually may become writable after its next restart",
	}
	hookFile = stateFile{
		name:         "on-role.json",
		errorMessage: "cannot access a state file; the node.on_role hook may miss a role change or run twice",
	}
	// virtualIPFile holds node.virtual_ip, so that a changed or removed key leaves no address behind.
	virtualIPFile = stateFile{
		name:         "virtual-ip.json",
		errorMessage: "cannot access a state file; if node.virtual_ip changes, the former address may stay on this host",
	}
	// correctionsFile holds the failovers from this node that turned out not to be lossless.
	correctionsFile = stateFile{
		name:         "corrections.json",
		errorMessage: "cannot access a state file; with an older Raft leader, a failover may be reported as lossless although it was not",
	}
	// healGateFile holds the time of the cluster-wide policy.mode setting for which the heal gate's checks passed.
	healGateFile = stateFile{
		name:         "heals.json",
		errorMessage: "cannot access a state file; after a restart the sidecar repeats the doctor checks before it heals",
	}
)

// loadState reads a state file. It returns the zero value if the file is missing or cannot be read.
func loadState[T any](s *Sidecar, file stateFile) T {
	var value T
	if _, err := statedir.Load(filepath.Join(s.cfg.StateDir, file.name), &value); err != nil {
		s.opts.Logger.Warn(file.errorMessage, "error", err)
		return *new(T)
	}
	return value
}

// saveState replaces a state file with value, and only logs a failure. If the disk hangs, saveState returns after a
// timeout, and the newest value is written once the disk responds. The caller must therefore not modify value
// afterwards.
func (s *Sidecar) saveState(file stateFile, value any) {
	timeout := statedir.SyncTimeout
	if file == remediesFile || file == confirmedFile { // saved under locks that status and health checks need
		timeout = statedir.ShortTimeout
	}

	err := s.disk.queue(file.name).Write(timeout, func() error {
		// Log the error here, because the caller may have stopped waiting.
		if err := statedir.Store(filepath.Join(s.cfg.StateDir, file.name), value); err != nil {
			s.opts.Logger.Warn(file.errorMessage, "error", err)
		}
		return nil
	})
	if err != nil {
		s.opts.Logger.Warn("a state file will be saved when the disk responds", "file", file.name)
	}
}
