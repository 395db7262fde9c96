package sidecar

import (
	"log/slog"
	"testing"
	"time"

	"resilver/config"
	"resilver/gossip/consensus"
)

// TestCheckAgreesWithNew checks that CheckConfig and New accept the same configurations.
func TestCheckAgreesWithNew(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(*config.Config)
		accepted bool
	}{
		"defaults": {func(*config.Config) {}, true},
		"node name that is invalid in a certificate": {func(cfg *config.Config) { cfg.Node.Name = "db1_" }, false},
		"shortest lease":          {func(cfg *config.Config) { cfg.Lease.TTL = consensus.MinTTL }, true},
		"lease below the minimum": {func(cfg *config.Config) { cfg.Lease.TTL = consensus.MinTTL - time.Millisecond }, false},
		"allowed tool argument":   {func(cfg *config.Config) { cfg.Rebuild.Mariabackup.Args = []string{"--throttle=5"} }, true},
		"compression argument":    {func(cfg *config.Config) { cfg.Rebuild.Xtrabackup.Args = []string{"--throttle=5", "--compress"} }, false},
		"stream format argument":  {func(cfg *config.Config) { cfg.Rebuild.Mariabackup.Args = []string{"--stream=foo"} }, false},
	} {
		cfg := singleNodeConfig(t)
		c.change(cfg)
		if problems := CheckConfig(cfg); (len(problems) == 0) != c.accepted {
			t.Errorf("%s: %v", name, problems)
		}
		s, err := newSidecar(cfg, Options{Logger: slog.New(slog.DiscardHandler), Version: "test"})
		if (err == nil) != c.accepted {
			t.Errorf("%s: New says %v", name, err)
		}
		if err == nil {
			if err := s.stop(); err != nil {
				t.Error(err)
			}
		}
	}
}
