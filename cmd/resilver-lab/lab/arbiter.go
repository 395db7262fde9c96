package lab

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// arbiterName is the node name of a lab's arbiter.
const arbiterName = "arbiter"

var errNoServer = errors.New("an arbiter has no mysqld; choose a database node")

// newArbiter describes the arbiter, which has the address after that of the last server.
func (c *Cluster) newArbiter() *Node {
	n := c.newMember(arbiterName, c.setup.Nodes+1)
	n.arbiter = true
	return n
}

// IsArbiter reports whether the node runs only a sidecar.
func (n *Node) IsArbiter() bool { return n.arbiter }

// Members returns every node that can run a sidecar: the servers, and then the arbiter if there is one.
func (c *Cluster) Members() []*Node {
	members := slices.Clone(c.Nodes)
	if c.Arbiter != nil {
		members = append(members, c.Arbiter)
	}
	return members
}

// requireServer returns an error if the node is the arbiter, which has no mysqld.
func (n *Node) requireServer() error {
	if n.IsArbiter() {
		return fmt.Errorf("%s: %w", n.Name, errNoServer)
	}
	return nil
}

// firewallArbiter keeps the arbiter from every SQL port, so that each test also shows that this access is optional.
// The rule has its own table, because RestoreNetwork flushes that of the partitions.
func (c *Cluster) firewallArbiter(ctx context.Context) error {
	if c.Arbiter == nil {
		return nil
	}
	return c.updateFirewall(ctx, "add table bridge firewall",
		"add chain bridge firewall forward { type filter hook forward priority 0; }",
		fmt.Sprintf("add rule bridge firewall forward iifname %s tcp dport %d drop", c.Arbiter.Name, mysqlPort))
}

// AllowArbiterSQL lets the arbiter reach the SQL ports, until the lab's network is created again.
func (c *Cluster) AllowArbiterSQL(ctx context.Context) error {
	return c.updateFirewall(ctx, "flush table bridge firewall")
}

// isHealthyArbiterIn reports whether a status lists the node as a healthy arbiter.
func (n *Node) isHealthyArbiterIn(status *admin.Status) bool {
	return slices.ContainsFunc(status.Arbiters, func(a admin.ArbiterStatus) bool {
		return a.Name == n.Name && a.Health == state.HealthHealthy
	})
}

// arbiterSummary returns the arbiter's cell for the column SIDECAR STATUS of the status table.
func (n *Node) arbiterSummary(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	status, err := n.Status(ctx)
	switch {
	case err != nil:
		return "-"
	case !status.Quorum:
		return "arbiter, no quorum"
	default:
		return "arbiter, healthy"
	}
}
