// Package liveconfig holds the configuration that is in effect on a node: its file, merged with the cluster-wide
// settings in Raft. It writes neither of them.
//
//	settings.go  the merge (start here)
//	commands.go  describes the settings and validates changes, for `resilver config` and `resilver doctor`
//	healgate.go  delays a cluster-wide change to heal mode until this node has passed doctor's checks
package liveconfig

import (
	"log/slog"
	"sync"

	"resilver/config"
	"resilver/gossip/consensus"
)

// Raft holds the cluster-wide settings.
type Raft interface {
	Settings() (keys map[string]consensus.Setting, version uint64)
}

// Settings holds the effective configuration: the configuration file merged with the cluster-wide settings. Every key
// that can change while the sidecar runs must be read from here.
type Settings struct {
	raft Raft
	// onChange is called after each merge, with mu held.
	onChange func(effective *config.Config)
	logger   *slog.Logger

	mu        sync.Mutex
	file      *config.Config
	version   uint64          // the version of the cluster-wide settings in effective
	effective *config.Config  // nil if the merge must be repeated
	refused   config.Problems // the cluster-wide settings that cannot be applied on this node
}

// New returns the settings of a node with the given configuration file. onChange is called after each new merge, and
// must not use the Settings.
func New(file *config.Config, raft Raft, onChange func(effective *config.Config), logger *slog.Logger) *Settings {
	return &Settings{file: file, raft: raft, onChange: onChange, logger: logger}
}

// Current returns the effective configuration, and the cluster-wide settings that cannot be applied on this node.
func (s *Settings) Current() (*config.Config, config.Problems) {
	keys, version := s.raft.Settings()

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.effective == nil || version > s.version {
		values := settingValues(keys)
		s.effective, s.refused = s.file.WithShared(values)
		s.version = version
		s.onChange(s.effective)
		s.logMerge(values)
	}
	return s.effective, s.refused
}

// logMerge needs mu.
func (s *Settings) logMerge(clusterWide map[string]string) {
	if len(clusterWide) > 0 {
		s.logger.Info("loaded cluster-wide settings", "set", clusterWide)
	}
	for _, problem := range s.refused {
		s.logger.Warn("cannot apply a cluster-wide setting on this node",
			"path", problem.Path, "message", problem.Message, "cure", problem.Hint)
	}
}

// settingValues returns the values of the cluster-wide settings by key, without their authors and times.
func settingValues(clusterWide map[string]consensus.Setting) map[string]string {
	values := map[string]string{}
	for path, setting := range clusterWide {
		values[path] = setting.Value
	}
	return values
}

// Reload stores a newly loaded configuration file in place of the previous one. The next call of Current merges it
// with the cluster-wide settings.
func (s *Settings) Reload(file *config.Config) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.file = file
	s.effective = nil
}

// Local returns the configuration file without the cluster-wide settings.
func (s *Settings) Local() *config.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file
}
