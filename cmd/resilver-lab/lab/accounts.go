package lab

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"resilver/watchdog/series"
)

// sidecarAccount is as whom a sidecar enters its own server.
const sidecarAccount = "resilver"

// grants are the statements of `resilver grants` for the node's server.
func (n *Node) grants(ctx context.Context) ([]string, error) {
	c := n.cluster
	version, err := n.Version(ctx)
	if err != nil {
		return nil, err
	}
	args := []string{"grants", "-o", "json", "--config", c.Node(1).Config, "--flavor", c.Engine(), "--os-user", c.id.Self, "--mysqld-user", c.id.OS}
	if series.Supported(c.Engine(), version) { // a newer one gets those of the newest
		args = append(args, "--series", series.Number(version/100))
	}
	if c.Engine() == MariaDB {
		args = append(args, "--password-file", filepath.Join(c.Dir, sidecarPassword))
	}
	text, err := output(ctx, c.setup.Resilver, args...)
	if err != nil {
		return nil, fmt.Errorf("make the accounts: %w", err)
	}
	var accounts []struct{ Statements []string }
	if err := json.Unmarshal(text, &accounts); err != nil {
		return nil, fmt.Errorf("make the accounts: %w", err)
	}
	var all []string
	for _, a := range accounts {
		all = append(all, a.Statements...)
	}
	return all, nil
}

// secret reads one of the lab's passwords.
func (c *Cluster) secret(name string) (string, error) {
	text, err := os.ReadFile(filepath.Join(c.Dir, name))
	return strings.TrimSpace(string(text)), err
}

// makeCerts makes the lab's CA, a certificate for each node and the gossip
// key, as an operator would.
func (c *Cluster) makeCerts(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commandDeadline)
	defer cancel()
	if _, err := output(ctx, c.setup.Resilver, "certs", "init", "--dir", c.certs(), "--cluster", "lab"); err != nil {
		return fmt.Errorf("make the lab's CA: %w", err)
	}
	for _, n := range c.Nodes {
		_, err := output(ctx, c.setup.Resilver, "certs", "issue", "--dir", c.certs(), "--out", c.certs(),
			"--cluster", "lab", "--node", n.Name, "--host", n.Address)
		if err != nil {
			return fmt.Errorf("make the certificate of %s: %w", n.Name, err)
		}
	}
	return nil
}
