package bundle

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/gossip/peer"
	"resilver/gossip/peer/peertest"
)

// certificatesPage is the page that describes the CA rotation.
var certificatesPage = filepath.Join("..", "..", "..", "docs", "certificates.md")

// The test runs the steps from the manual, one node at a time. All nodes can connect to each other after every step,
// and the old certificates are rejected at the end.
func TestDocumentedCARotationKeepsNodesConnected(t *testing.T) {
	page, err := os.ReadFile(certificatesPage)
	if err != nil {
		t.Fatal(err)
	}
	_, steps, _ := strings.Cut(string(page), "\n## Rotate the CA\n")
	_, steps, _ = strings.Cut(steps, "```\n")
	steps, _, found := strings.Cut(steps, "```\n")
	if !found || strings.Count(steps, "--renew") != 3 {
		t.Fatalf("the manual has no such steps: %s", steps)
	}
	dir := t.TempDir()
	if _, err := Create(t.Context(), filepath.Join(dir, "orders.ca"), "orders", threeNodes...); err != nil {
		t.Fatal(err)
	}
	ports, addresses := map[string]*peer.Port{}, map[string]string{}
	install := func(n Node) { installBundle(t, dir, n) }
	for _, n := range threeNodes {
		install(n)
		at := filepath.Join(dir, n.Name)
		p, err := peer.Listen(peer.Options{Address: "127.0.0.1:0", Cluster: "orders", Node: n.Name, Logger: slog.New(slog.DiscardHandler),
			CAFile: filepath.Join(at, "ca.crt"), CertFile: filepath.Join(at, n.Name+".crt"), KeyFile: filepath.Join(at, n.Name+".key"),
			Nodes: func() map[string]string { return addresses }})
		if err != nil {
			t.Fatal(err)
		}
		p.SetMembership(peertest.AdmitAll{})
		ports[n.Name] = p
		t.Cleanup(func() { _ = p.Close() })
	}
	for name, p := range ports {
		addresses[name] = p.Address()
	}
	before := filepath.Join(t.TempDir(), "before")
	if err := os.CopyFS(before, os.DirFS(filepath.Join(dir, "db1"))); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(before, "db1.key"), 0o600); err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(steps) {
		switch {
		case strings.Contains(line, "certs init"):
			err = peer.InitCA(filepath.Join(dir, "new.ca"), "orders")
		case strings.Contains(line, "--renew"):
			for _, n := range threeNodes {
				install(n)
				wantAllConnected(t, ports, line)
			}
		default:
			var out []byte
			c := exec.CommandContext(t.Context(), "sh", "-ec", line)
			c.Dir = dir
			if out, err = c.CombinedOutput(); err != nil {
				err = fmt.Errorf("%s: %w: %s", line, err, out)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	old, err := peer.Listen(peer.Options{Address: "127.0.0.1:0", Cluster: "orders", Node: "db1", Logger: slog.New(slog.DiscardHandler),
		CAFile: filepath.Join(before, "ca.crt"), CertFile: filepath.Join(before, "db1.crt"), KeyFile: filepath.Join(before, "db1.key"),
		Nodes: func() map[string]string { return addresses }})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = old.Close() }()
	if way := old.Client().CheckPort(t.Context(), "db2", addresses["db2"]); way.Err == "" {
		t.Error("a certificate of the old authority is taken")
	}
}

// installBundle creates a new bundle for the node and writes its files, as `resilver install` does.
func installBundle(t *testing.T, dir string, n Node) {
	t.Helper()
	c, err := Open(filepath.Join(dir, "orders.ca"))
	if err != nil {
		t.Fatal(err)
	}
	b, err := c.Bundle(t.Context(), n.Name)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range b.Files {
		if err := os.MkdirAll(filepath.Join(dir, n.Name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, n.Name, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// wantAllConnected checks that each node can open a new connection to every other node.
func wantAllConnected(t *testing.T, ports map[string]*peer.Port, when string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for from, p := range ports {
		for to, q := range ports {
			if way := p.Client().CheckPort(ctx, to, q.Address()); from != to && way.Err != "" {
				t.Errorf("%s: %s does not reach %s: %s", strings.TrimSpace(when), from, to, way.Err)
			}
		}
	}
}
