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

// settings are the configuration in force: that of the file, with what was set for all
// nodes. Nothing that may change while the sidecar runs is read from elsewhere.
type settings struct {
	clusterWide func() (keys map[string]consensus.Setting, version uint64)
	onChange    func(now *config.Config, set map[string]string, refused config.Problems)

	mu        sync.Mutex
	file      *config.Config
	version   uint64 // of what was set for all nodes
	effective *config.Config
	refused   config.Problems // of that, what cannot hold here
}

// current is the configuration as it is now, and what of the settings for all nodes it
// cannot have.
func (s *settings) current() (*config.Config, config.Problems) {
	keys, version := s.clusterWide()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.effective == nil || version > s.version {
		values := map[string]string{}
		for path, k := range keys {
			values[path] = k.Value
		}
		s.effective, s.refused = s.file.WithShared(values)
		s.version = version
		s.onChange(s.effective, values, s.refused)
	}
	return s.effective, s.refused
}

// reload takes in another file.
func (s *settings) reload(file *config.Config) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.file, s.effective = file, nil
}

func (s *Sidecar) buildSettings() error {
	s.donorRate = rate.NewLimiter(rate.Inf, 1<<20)
	s.trackSettings(func(now *config.Config) { s.donorRate.SetLimit(rateLimitOf(now.Donor.MaxRate)) })
	return nil
}

// trackSettings follows the cluster-wide settings, and calls onChange with each new configuration.
func (s *member) trackSettings(onChange func(*config.Config)) {
	s.secretsDigest = digestSecretFiles(s.cfg)
	s.settings = &settings{clusterWide: s.raft.Settings, file: s.cfg, onChange: func(now *config.Config, set map[string]string, refused config.Problems) {
		onChange(now)
		if len(set) > 0 {
			s.opts.Logger.Info("loaded cluster-wide settings", "set", set)
		}
		for _, p := range refused {
			s.opts.Logger.Warn("cannot apply a cluster-wide setting on this node", "path", p.Path, "message", p.Message, "cure", p.Hint)
		}
	}}
}

// localConfig is the configuration without what was set for all nodes.
func (s *settings) localConfig() *config.Config {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file
}

// drillSchedule is policy.drill as it is whenever it is asked.
type drillSchedule func() *config.Config

// Next implements watchdog.Schedule.
func (now drillSchedule) Next(after time.Time) time.Time {
	schedule, err := now().Policy.DrillSchedule()
	if err != nil || schedule == nil { // config has seen to the first
		return time.Time{}
	}
	return schedule.Next(after)
}

// rateLimitOf is a limit in bytes per second; 0 is none.
func rateLimitOf(bytes config.Size) rate.Limit {
	if bytes == 0 {
		return rate.Inf
	}
	return rate.Limit(bytes)
}

func (s *Sidecar) policy() policy.Policy {
	now := s.currentConfig()
	out := policy.Policy{Policy: now.Policy, Donor: now.Donor, Exclude: !s.cfg.Node.Rebuild, RepairRows: now.RepairEnabled(), MaxReportAge: s.maxReportAge()}
	if !out.ObserveOnly() {
		out.ObserveReason, _ = s.healGate.waitReason()
	}
	return out
}

func (s *Sidecar) limits() state.Limits {
	now := s.currentConfig()
	return state.Limits{
		MaxLag:        now.Verify.MaxLag,
		StableAfter:   10 * s.cfg.Probe.Interval,
		WarmUpTimeout: now.Policy.WarmUpTimeout,
		ErrorRemedies: errorRemedies(now.Policy.Errors),
	}
}

// refreshRebuildOptions has a rebuild that begins go by the configuration as it is now.
func (s *Sidecar) refreshRebuildOptions(o *rebuild.Options) {
	v := s.currentConfig().Verify
	o.PrimaryOnly, o.Checksum, o.Sample, o.MaxLag, o.VerifyStall = v.PrimaryOnly, v.Checksum, v.Sample, v.MaxLag, v.Stall
	o.Exclude = v.Exclude
	o.MaxRows = s.currentConfig().Repair.MaxRows
}

// Reload takes in another file. False: it changes more than what a running sidecar can.
func (s *member) Reload(file *config.Config) bool {
	s.settings.reload(file)
	return !s.cfg.NeedsRestart(file) && digestSecretFiles(file) == s.secretsDigest
}

// digestSecretFiles tells secrets from others, in the files that a configuration names.
func digestSecretFiles(c *config.Config) (sum [sha256.Size]byte) {
	var all []byte
	for _, file := range []string{c.MySQL.PasswordFile, c.MySQL.Replication.PasswordFile, c.Cluster.GossipKeyFile} {
		text, _ := readSecretFile(file) // one that cannot be read is another
		all = fmt.Appendf(all, "%q", text.Reveal())
	}
	return sha256.Sum256(all)
}

// errorRemedies are the cures of policy.errors.
func errorRemedies(set map[string]string) map[int]state.Remedy {
	out := map[int]state.Remedy{}
	for number, rung := range set {
		if errno, err := strconv.Atoi(number); err == nil { // config has seen to that
			out[errno] = state.Remedy(rung)
		}
	}
	return out
}
