package sidecar

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/gossip/peer"
)

func TestStartingSidecarDoesNotRejectPeersAsNonMembers(t *testing.T) {
	cfg := singleNodeConfig(t)
	s, err := newSidecar(cfg, Options{Logger: slog.New(slog.DiscardHandler), Version: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.stop() }()
	dir := filepath.Dir(cfg.Cluster.TLS.CA)
	if err := peer.Issue(filepath.Join(dir, "ca"), dir, "test", "db2", []string{"127.0.0.1"}, time.Hour); err != nil {
		t.Fatal(err)
	}
	other, err := peer.Listen(peer.Options{Address: "127.0.0.1:0", Cluster: "test", Node: "db2", Logger: slog.New(slog.DiscardHandler),
		CAFile: cfg.Cluster.TLS.CA, CertFile: filepath.Join(dir, "db2.crt"), KeyFile: filepath.Join(dir, "db2.key"),
		Nodes: func() map[string]string { return map[string]string{"db1": s.peerAddress()} }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = other.Close() }()
	if _, err := other.Client().Objects(t.Context(), "db1"); err == nil || !strings.Contains(err.Error(), "sidecar is starting") {
		t.Errorf("it answers %v", err)
	}
}
