package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"resilver/watchdog/admin"
)

// ReinstallSidecar prepares a stopped node to join as a new one after `resilver node remove`. It deletes the sidecar's
// state, and gives it a new certificate and the gossip key that member has now.
func (n *Node) ReinstallSidecar(ctx context.Context, member *Node) error {
	for _, path := range []string{n.StateDir(), n.certFile(), n.keyFile()} {
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	if err := n.cluster.issueCert(ctx, n); err != nil {
		return err
	}

	// The removal has rotated the gossip key.
	var current admin.KeyResponse
	if err := member.RunResilverJSON(ctx, &current, "node", "key"); err != nil {
		return err
	}
	key, err := os.ReadFile(current.File)
	if err != nil {
		return fmt.Errorf("read the current gossip key: %w", err)
	}
	keyFile := filepath.Join(n.dir, "gossip.key")
	if err := os.WriteFile(keyFile, key, 0o600); err != nil {
		return err
	}
	return n.SetConfig(map[string]string{"cluster.gossip_key_file": keyFile})
}
