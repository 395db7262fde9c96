package sidecar

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/clustersecret"
	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/testtier"
)

const (
	weakSecret      = "a secret of all three nodes"
	generatedSecret = "47be0a91d5c38f62e17a9c04b6d2f8355a1e7c90d43b68f2a0c57e19b8d46f23"
)

// containerNode is a sidecar that is configured as in a container, without a mysqld.
type containerNode struct {
	*Sidecar
	cfg        *config.Config
	secretFile atomic.Value
	shutDown   func()
}

// newTestLogger returns a logger whose output is shown if the test fails. It writes to a file, because goroutines of
// memberlist and Raft may still log after the test, when the test's own output would panic.
func newTestLogger(t *testing.T) *slog.Logger {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if lines, _ := os.ReadFile(log.Name()); log.Close() != nil || t.Failed() {
			t.Logf("%s", lines)
		}
	})
	return slog.New(slog.NewTextHandler(log, nil))
}

// start runs the sidecar with the given content of its secret file, and returns a client for its admin socket.
func (c *containerNode) start(t *testing.T, file string) *admin.Client {
	t.Helper()
	c.secretFile.Store(file)
	ring, err := clustersecret.Open(clustersecret.Options{Cluster: "test", Node: c.cfg.Node.Name, Source: "its file", Dir: t.TempDir(), StateDir: c.cfg.StateDir,
		Read: func() (string, error) { return fmt.Sprint(c.secretFile.Load()), nil }})
	if err != nil {
		t.Fatal(err)
	}
	cert := ring.KeyFilePath(clustersecret.CertFile)
	c.cfg.Cluster.TLS, c.cfg.Cluster.GossipKeyFile = config.TLS{CA: ring.KeyFilePath(peer.CACertFile), Cert: cert, Key: cert}, ring.KeyFilePath(bundle.GossipKeyFile)
	s, err := newSidecar(c.cfg, Options{Logger: newTestLogger(t).With("at", c.cfg.Node.Name), Version: "test", Secret: ring})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx) }()
	c.Sidecar, c.shutDown = s, sync.OnceFunc(func() {
		if cancel(); <-ended != nil {
			t.Errorf("%s has not ended in order", c.cfg.Node.Name)
		}
	})
	t.Cleanup(c.shutDown)
	return awaitAdminClient(t, c.cfg.Admin.Socket)
}

// eventually retries check for up to a minute, and fails the test if it never succeeds.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	if err := retry.Until(t.Context(), time.Minute, 100*time.Millisecond, func() (bool, error) {
		err := check()
		return err == nil, err
	}); err != nil {
		t.Fatal(err)
	}
}

// awaitSecretFinding waits until the status has a finding about the cluster secret that contains text.
func awaitSecretFinding(t *testing.T, c *admin.Client, text string) {
	t.Helper()
	eventually(t, func() error {
		status, err := c.Status(t.Context())
		if !slices.ContainsFunc(status.Secret, func(f admin.Finding) bool { return strings.Contains(f.Text, text) }) {
			return errors.Join(fmt.Errorf("status does not say %q, but %+v", text, status.Secret), err)
		}
		return nil
	})
}

// TestSecretRotationLocksOutNodeUntilItHasTheNewSecret replaces a weak secret, with which no cluster can be created,
// while db3 has only the old secret. db3 is locked out, reports why, and rejoins once its file has the new secret.
func TestSecretRotationLocksOutNodeUntilItHasTheNewSecret(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	ctx := t.Context()
	var nodes [3]containerNode
	var ask [3]*admin.Client
	var join []string
	for i := range nodes {
		nodes[i].cfg = singleNodeConfig(t)
		nodes[i].cfg.Node.Name, join = fmt.Sprint("db", i+1), append(join, nodes[i].cfg.Cluster.Join...)
	}
	for i := range nodes {
		nodes[i].cfg.Cluster.Join = join
		ask[i] = nodes[i].start(t, weakSecret)
	}
	eventually(t, func() error { return nodes[0].raft.ReadBarrier(ctx) })
	awaitSecretFinding(t, ask[0], "anyone who can connect to a node could guess it")
	refuses := func(why string) {
		t.Helper()
		if _, err := ask[0].RevokeOldSecrets(ctx, admin.RevokeSecretsRequest{}); err == nil || !strings.Contains(err.Error(), why) {
			t.Fatalf("the end of the secret: %v, want %q", err, why)
		}
	}
	refuses("only one secret is valid")
	if err := boot.SaveFirstStart(nodes[0].cfg.StateDir, boot.PhaseWaiting); err != nil {
		t.Fatal(err)
	}
	holds := func() bool {
		status, err := ask[0].Status(ctx)
		return err == nil && strings.Contains(status.FirstStart.Reason, "cannot create a new cluster with the secret in its file")
	}
	if !holds() {
		t.Error("a cluster would be begun with a simple secret")
	}

	for i := range 2 {
		nodes[i].secretFile.Store(weakSecret + "\nnew: " + generatedSecret)
	}
	refuses("the new secret is not valid on db3")
	before := nodes[0].raft.LatestGossipKey()
	if _, err := ask[0].RevokeOldSecrets(ctx, admin.RevokeSecretsRequest{Force: true}); err != nil {
		t.Fatal(err)
	}
	awaitSecretFinding(t, ask[2], "the secret of db3, in its file, differs from that of db1, db2")
	awaitSecretFinding(t, ask[1], "db3 has a different secret")
	eventually(t, func() error {
		if key := nodes[1].raft.LatestGossipKey(); key == before || key != nodes[0].raft.LatestGossipKey() {
			return errors.New("the gossip key is not changed")
		}
		return nodes[1].raft.ReadBarrier(ctx)
	})
	if _, err := nodes[2].peerPort.Client().State(ctx, "db1"); err == nil || nodes[2].raft.LatestGossipKey() != before || holds() {
		t.Errorf("the old secret still opens something, or still counts as simple: %v", err)
	}

	nodes[2].shutDown()
	nodes[2].start(t, generatedSecret)
	eventually(t, func() error {
		if nodes[2].raft.LatestGossipKey() != nodes[0].raft.LatestGossipKey() {
			return errors.New("db3 has not learnt the gossip key")
		}
		return nodes[2].raft.ReadBarrier(ctx)
	})
	if keys := nodes[2].raft.GossipKeys(); len(keys) != 1 {
		t.Errorf("the gossip key was changed %d times", len(keys))
	}
}
