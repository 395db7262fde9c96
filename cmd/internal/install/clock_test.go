package install

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/gossip/peer"
)

// TestSkewedClockIsRefused covers a clock that is minutes away from the closest peer's, and a certificate that is not
// yet valid.
func TestSkewedClockIsRefused(t *testing.T) {
	root, dir := t.TempDir(), t.TempDir()
	cfg := &config.Config{}
	p := &planner{Options: Options{Machine: Machine{Root: root}, Bundle: &bundle.Bundle{Cluster: "orders"}}, Plan: Plan{Node: "db1", Config: cfg}}
	for want, ahead := range map[string]map[string]time.Duration{
		"": {"db2": time.Hour, "db3": -2 * time.Second},
		"the clock of this host is 5m0s behind that of db2":     {"db2": 5 * time.Minute, "db3": time.Hour},
		"the clock of this host is 1h0m0s ahead of that of db3": {"db3": -time.Hour},
	} {
		p.peers.ClockOffsets = ahead
		if err := p.refuseClockSkew(t.Context()); want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "timedatectl")) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
	p.peers.ClockOffsets = nil
	if err := p.refuseClockSkew(t.Context()); err != nil {
		t.Errorf("nobody answers: %v", err)
	}
	if err := errors.Join(os.MkdirAll(filepath.Join(root, "usr/bin"), 0o700), os.WriteFile(filepath.Join(root, "usr/bin/chronyc"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if got := p.clockSyncCommand(); !strings.Contains(got, "chronyc") {
		t.Errorf("where chrony keeps it: %s", got)
	}
	if err := errors.Join(peer.InitCA(dir, "orders"), peer.Issue(dir, dir, "orders", "db1", nil, time.Hour)); err != nil {
		t.Fatal(err)
	}
	cfg.Cluster.TLS.Cert = filepath.Join(dir, "db1.crt")
	if err := p.refuseClockSkew(t.Context()); err != nil {
		t.Errorf("a certificate that counts: %v", err)
	}
	synctest.Test(t, func(t *testing.T) { // synctest's clock starts in the year 2000
		if err := p.refuseClockSkew(t.Context()); err == nil || !strings.Contains(err.Error(), "behind that of the host that created the bundle") || !strings.Contains(err.Error(), "--renew db1") {
			t.Errorf("a certificate that counts only later: %v", err)
		}
	})
}
