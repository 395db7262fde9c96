package bundle

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"resilver/config/quote"
)

// The replication account of a cluster that `resilver setup --primary` created.
const (
	ReplicationUser = "resilver_replica"
	ReplicationFile = "replication.password"
)

// Bootstrap marks a cluster whose replication resilver sets up: `resilver install` configures each server, and empty
// servers are provisioned automatically.
type Bootstrap struct {
	// Primary is the node whose server provides the cluster's initial data. It says nothing about the current primary,
	// and is empty once that node has been removed.
	Primary string `yaml:"primary,omitempty"`
}

// ChangeReplicationPassword generates a new replication password for the bundles created from now on. [Cluster.Commit]
// saves it. If an earlier change was interrupted, the password of that change is kept instead, because some nodes may
// already use it. ChangeReplicationPassword returns an error if resilver does not manage the cluster's replication
// account.
func (c *Cluster) ChangeReplicationPassword() error {
	if c.Bootstrap == nil {
		return fmt.Errorf("cluster %s was created without --primary, so resilver does not manage its replication account: "+
			"see \"Change the replication password\" in docs/certificates.md", c.Name)
	}
	if !c.IsPending(PasswordChange) {
		c.newReplicationPassword = generatePassword()
	}
	return nil
}

// ReplicationHosts returns the host parts, as in 'user'@'host', that the replication account needs so that every data
// node among nodes can log in. The result is sorted and has no duplicates.
func ReplicationHosts(ctx context.Context, nodes []Node) ([]string, error) {
	var hosts []string
	for _, n := range DataNodes(nodes) {
		address, err := advertisedIP(ctx, n.Address)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, replicationHost(address))
	}

	slices.Sort(hosts)
	return slices.Compact(hosts), nil
}

// replicationHost returns the host part, as in 'user'@'host', of the replication account for a node with this IP
// address. For a private IPv4 address, it returns the surrounding /16 network. That is the usual size of a site or VPC,
// so most nodes added later need no new account. Any other address is returned unchanged, because its neighbours may be
// untrusted.
func replicationHost(address string) string {
	ip, err := netip.ParseAddr(address)
	if err != nil || !ip.Is4() || !ip.IsPrivate() {
		return address
	}

	network := netip.PrefixFrom(ip, 16).Masked().Addr()
	return network.String() + "/255.255.0.0"
}

// checkRoles returns an error if a new cluster could never have a primary: all its nodes are arbiters, or the node
// named as its first primary is unknown or an arbiter.
func (c *Cluster) checkRoles() error {
	if len(c.Nodes) > 0 && len(DataNodes(c.Nodes)) == 0 {
		return fmt.Errorf("cluster %s would have only arbiters, which hold no data: also list the database servers as NODE=ADDRESS",
			c.Name)
	}
	if c.Bootstrap == nil || c.Bootstrap.Primary == "" {
		return nil
	}

	primary, found := c.Node(c.Bootstrap.Primary)
	switch {
	case !found:
		return fmt.Errorf("--primary %s: there is no such node; name one of the nodes that are listed as NODE=ADDRESS",
			quote.Shell(c.Bootstrap.Primary))
	case primary.Arbiter:
		return fmt.Errorf("--primary %s: an arbiter has no mysqld, so it cannot be the primary; name a data node",
			primary.Name)
	}
	return nil
}
