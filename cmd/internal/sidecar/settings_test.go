package sidecar

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/gossip/peer"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

// TestSecretsDigestDetectsChangedPassword matters because a changed password file requires a restart of the sidecar.
func TestSecretsDigestDetectsChangedPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	c := config.Default()
	c.MySQL.PasswordFile = path
	write := func(text string) [32]byte {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return digestSecretFiles(c)
	}
	if one := write("a"); one == write("b") || one != write("a") {
		t.Error("passwords are not told apart")
	}
}

// minimalConfig loads a configuration with the required keys, followed by more.
func minimalConfig(t *testing.T, node, more string) *config.Config {
	t.Helper()
	c, err := config.Load(strings.NewReader(fmt.Sprintf("node: {name: %s}\ncluster: {name: test, join: [db1:7373]}\n%s", node, more)), "/etc/"+node+".yaml")
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// startTwoSidecars runs a cluster of two sidecars without servers until the test ends.
func startTwoSidecars(t *testing.T) (both []*Sidecar) {
	t.Helper()
	one, two := singleNodeConfig(t), singleNodeConfig(t)
	dir := filepath.Dir(one.Cluster.TLS.CA)
	if err := peer.Issue(filepath.Join(dir, "ca"), dir, "test", "db2", []string{"127.0.0.1"}, time.Hour); err != nil {
		t.Fatal(err)
	}
	two.Node.Name, two.Cluster.TLS = "db2", config.TLS{CA: one.Cluster.TLS.CA, Cert: filepath.Join(dir, "db2.crt"), Key: filepath.Join(dir, "db2.key")}
	join := slices.Concat(one.Cluster.Join, two.Cluster.Join)
	for _, cfg := range []*config.Config{one, two} {
		cfg.Cluster.Join = join
		s, err := newSidecar(cfg, Options{Logger: slog.New(slog.DiscardHandler), Version: "test"})
		if err != nil {
			t.Fatal(err)
		}
		s.Reload(minimalConfig(t, cfg.Node.Name, ""))
		ended := make(chan error, 1)
		go func() { ended <- s.Run(t.Context()) }()
		t.Cleanup(func() {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
		both = append(both, s)
	}
	return both
}

func TestSettingsAreStoredForOlderReleases(t *testing.T) {
	t.Parallel()
	s := startTwoSidecars(t)[0]
	client := awaitAdminClient(t, s.cfg.Admin.Socket)

	request := admin.ConfigRequest{Set: map[string]*string{"scan.every": new("2d"), "donor.max_rate": new("100M")}}
	if err := retry.Until(t.Context(), time.Minute, 100*time.Millisecond, func() (bool, error) {
		_, err := client.Configure(t.Context(), request)
		return err == nil, nil // it fails until a leader is elected
	}); err != nil {
		t.Fatal(err)
	}

	stored, _ := s.raft.Settings()
	if stored["scan.every"].Value != "48h" || stored["donor.max_rate"].Value != "100MiB" {
		t.Errorf("stored %+v", stored)
	}
}

// TestOSUserCannotBeSetClusterWide tries the command, and also writes to Raft directly, as any node's key allows and
// earlier releases did. Doctor then names the line to add to each node's file, other settings can still be changed, and
// following doctor's advice clears the finding.
func TestOSUserCannotBeSetClusterWide(t *testing.T) {
	t.Parallel()
	ctx, both := t.Context(), startTwoSidecars(t)
	s, other := both[0], both[1]
	client := awaitAdminClient(t, s.cfg.Admin.Socket)
	configure := func(key string, value *string) error {
		_, err := client.Configure(ctx, admin.ConfigRequest{Set: map[string]*string{key: value}})
		return err
	}
	cures := func() (out []string) {
		found, err := client.Doctor(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range found.Findings {
			if f.ID == "for-all-nodes" {
				out = append(out, f.Hint)
			}
		}
		return out
	}
	if err := configure("donor.os_user", new("mysql")); err == nil || !strings.Contains(err.Error(), "each node's configuration file") {
		t.Errorf("by the command: %v", err)
	}
	if err := retry.Until(ctx, time.Minute, 100*time.Millisecond, func() (bool, error) {
		return other.raft.UpdateSettings(ctx, map[string]*string{"donor.os_user": new("daemon"), "mysql.service.start": new("[/bin/sh]")}, "ann") == nil, nil
	}); err != nil {
		t.Fatal(err)
	}
	if err := configure("policy.cooldown", new("1h")); err != nil {
		t.Errorf("another setting: %v", err)
	}
	for _, s := range both {
		if now := s.currentConfig(); now.Donor.OSUser != s.cfg.Donor.OSUser || len(now.MySQL.Service.Start) > 0 || now.Policy.Cooldown != time.Hour {
			t.Errorf("in force are %+v, %+v, %+v", now.Donor, now.MySQL.Service, now.Policy)
		}
	}
	unset := []string{"run `resilver config unset donor.os_user`", "run `resilver config unset mysql.service.start`"}
	if got := cures(); len(got) != 2 || !strings.Contains(got[0], "os_user: daemon under donor: in /etc/db1.yaml on db1 and /etc/db2.yaml on db2") || got[1] != unset[1] {
		t.Errorf("the cures are %q", got)
	}
	for _, s := range both {
		s.Reload(minimalConfig(t, s.cfg.Node.Name, "donor:\n  os_user: daemon\n"))
	}
	if got := cures(); !slices.Equal(got, unset) || s.currentConfig().Donor.OSUser != "daemon" {
		t.Errorf("with the line the user is %s, and the cures are %q", s.currentConfig().Donor.OSUser, got)
	}
	if err := errors.Join(configure("donor.os_user", nil), configure("mysql.service.start", nil)); err != nil || len(cures()) > 0 {
		t.Errorf("after the cures: %v, %q", err, cures())
	}
}
