package sidecar

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/time/rate"

	"resilver/cmd/internal/liveconfig"
	"resilver/config"
	"resilver/healing/rebuild"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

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
	s.settings = liveconfig.New(s.cfg, s.raft, onChange, s.opts.Logger)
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
		current.ObserveReason, _ = s.healGate.WaitReason()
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
	s.settings.Reload(file)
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

// buildHealGate builds the component that makes this node pass the checks of `resilver doctor` before it leaves observe
// mode. That applies when an operator switches the whole cluster to heal mode. A pass that an earlier run of the
// sidecar has saved still counts.
func (s *Sidecar) buildHealGate() error {
	s.healGate = liveconfig.NewHealGate(s.settings, s.files, s.opts.Logger)
	s.localSettings = s.effectiveSettings
	return nil
}
