package sidecar

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"resilver/config"
	"resilver/gossip/consensus"
	"resilver/healing/rebuild"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// settings holds the effective configuration: the configuration file merged with the cluster-wide settings. Every key
// that can change while the sidecar runs must be read from here.
type settings struct {
	// clusterWide returns the cluster-wide settings from Raft.
	clusterWide func() (keys map[string]consensus.Setting, version uint64)
	// onChange is called after each merge, with mu held.
	onChange func(effective *config.Config, clusterWide map[string]string, refused config.Problems)

	mu        sync.Mutex
	file      *config.Config
	version   uint64          // the version of the cluster-wide settings in effective
	effective *config.Config  // nil if the merge must be repeated
	refused   config.Problems // the cluster-wide settings that cannot be applied on this node
}

// current returns the effective configuration, and the cluster-wide settings that cannot be applied on this node.
func (s *settings) current() (*config.Config, config.Problems) {
	keys, version := s.clusterWide()

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.effective == nil || version > s.version {
		values := settingValues(keys)
		s.effective, s.refused = s.file.WithShared(values)
		s.version = version
		s.onChange(s.effective, values, s.refused)
	}
	return s.effective, s.refused
}

// settingValues returns the values of the cluster-wide settings by key, without their authors and times.
func settingValues(clusterWide map[string]consensus.Setting) map[string]string {
	values := map[string]string{}
	for path, setting := range clusterWide {
		values[path] = setting.Value
	}
	return values
}

// reload stores a newly loaded configuration file in place of the previous one. The next call of s.current merges it
// with the cluster-wide settings.
func (s *settings) reload(file *config.Config) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.file = file
	s.effective = nil
}

// buildSettings starts to track the effective configuration. It also creates the rate limiter for clones that this node
// sends as a donor, which follows the configuration key donor.max_rate.
func (s *Sidecar) buildSettings() error {
	s.donorRate = rate.NewLimiter(rate.Inf, 1<<20)
	s.trackSettings(func(cfg *config.Config) { s.donorRate.SetLimit(rateLimitOf(cfg.Donor.MaxRate)) })
	return nil
}

// trackSettings sets up s.settings, which merges the configuration file with the cluster-wide settings, and calls
// onChange after each new merge. It also records a digest of the password and key files, so that Reload can detect a
// change.
func (s *member) trackSettings(onChange func(*config.Config)) {
	s.secretsDigest = digestSecretFiles(s.cfg)
	s.settings = &settings{
		clusterWide: s.raft.Settings,
		file:        s.cfg,
		onChange: func(effective *config.Config, clusterWide map[string]string, refused config.Problems) {
			onChange(effective)

			if len(clusterWide) > 0 {
				s.opts.Logger.Info("loaded cluster-wide settings", "set", clusterWide)
			}
			for _, problem := range refused {
				s.opts.Logger.Warn("cannot apply a cluster-wide setting on this node",
					"path", problem.Path, "message", problem.Message, "cure", problem.Hint)
			}
		},
	}
}

// localConfig returns the configuration file without the cluster-wide settings.
func (s *settings) localConfig() *config.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file
}

// drillSchedule implements [watchdog.Schedule] with the current value of policy.drill. The function returns the
// effective configuration.
type drillSchedule func() *config.Config

// Next returns the time of the first scheduled drill (test rebuild) after the given time, or zero if none is scheduled.
// The receiver is a function that returns the current configuration.
func (currentConfig drillSchedule) Next(after time.Time) time.Time {
	schedule, err := currentConfig().Policy.DrillSchedule()
	if err != nil || schedule == nil { // package config has already rejected an invalid schedule
		return time.Time{}
	}
	return schedule.Next(after)
}

// rateLimitOf converts bytes per second to a rate limit. Zero means unlimited.
func rateLimitOf(bytes config.Size) rate.Limit {
	if bytes == 0 {
		return rate.Inf
	}
	return rate.Limit(bytes)
}

// policy returns the healing policy according to the current configuration. If this node must still pass the checks of
// `resilver doctor` before it may heal, ObserveReason says so.
func (s *Sidecar) policy() policy.Policy {
	cfg := s.currentConfig()
	current := policy.Policy{
		Policy:       cfg.Policy,
		Donor:        cfg.Donor,
		Exclude:      !s.cfg.Node.Rebuild,
		RepairRows:   cfg.RepairEnabled(),
		MaxReportAge: s.maxReportAge(),
	}
	if !current.ObserveOnly() {
		current.ObserveReason, _ = s.healGate.waitReason()
	}
	return current
}

// limits returns the thresholds with which the watchdog assesses this node, according to the current configuration.
func (s *Sidecar) limits() state.Limits {
	cfg := s.currentConfig()
	return state.Limits{
		MaxLag:        cfg.Verify.MaxLag,
		StableAfter:   10 * s.cfg.Probe.Interval,
		WarmUpTimeout: cfg.Policy.WarmUpTimeout,
		ErrorRemedies: errorRemedies(cfg.Policy.Errors),
	}
}

// refreshRebuildOptions applies the current configuration to the options of a rebuild that is about to start.
func (s *Sidecar) refreshRebuildOptions(opts *rebuild.Options) {
	verify := s.currentConfig().Verify
	opts.PrimaryOnly = verify.PrimaryOnly
	opts.Checksum = verify.Checksum
	opts.Sample = verify.Sample
	opts.MaxLag = verify.MaxLag
	opts.VerifyStall = verify.Stall
	opts.Exclude = verify.Exclude
	opts.MaxRows = s.currentConfig().Repair.MaxRows
	opts.BackupConfig = s.currentConfig().Backup
}

// Reload applies the settings in a newly loaded configuration file that can change at run time. It reports whether that
// was the whole change. It returns false if the sidecar must be restarted, because another setting, a password file or
// the gossip key file has changed.
func (s *member) Reload(file *config.Config) bool {
	s.settings.reload(file)
	return !s.cfg.NeedsRestart(file) && digestSecretFiles(file) == s.secretsDigest
}

// digestSecretFiles returns a hash of the passwords and the gossip key in the files that a configuration names, so
// that a reload can detect a change.
func digestSecretFiles(cfg *config.Config) [sha256.Size]byte {
	var contents []byte
	for _, file := range []string{cfg.MySQL.PasswordFile, cfg.MySQL.Replication.PasswordFile, cfg.Cluster.GossipKeyFile} {
		text, _ := readSecretFile(file) // a file that has become unreadable counts as changed
		contents = fmt.Appendf(contents, "%q", text.Reveal())
	}
	return sha256.Sum256(contents)
}

// errorRemedies converts the value of the configuration key policy.errors to a map from MySQL error number to recovery
// action.
func errorRemedies(configured map[string]string) map[int]state.Remedy {
	remedies := map[int]state.Remedy{}
	for number, remedy := range configured {
		if errno, err := strconv.Atoi(number); err == nil { // package config has already validated the numbers
			remedies[errno] = state.Remedy(remedy)
		}
	}
	return remedies
}
