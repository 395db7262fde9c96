package bundle

import (
	"context"
	"fmt"
	"net"
	"slices"

	"resilver/config"
)

// NoVirtualIP, in place of an address, removes node.virtual_ip from the nodes. The empty string differs from it: that
// leaves alone a key that an operator has added.
const NoVirtualIP = "none"

// SetVirtualIP sets the virtual IP for the bundles created from now on. value is an address, or [NoVirtualIP] for none.
// Only [Cluster.Commit] saves the value, so an address that fails setup's checks is never stored.
func (c *Cluster) SetVirtualIP(value string) {
	c.unsaved = c.unsaved || value != c.VirtualIP
	c.VirtualIP = value
}

// hasVirtualIP reports whether the cluster has a virtual IP for its primary.
func (c *Cluster) hasVirtualIP() bool {
	return c.VirtualIP != "" && c.VirtualIP != NoVirtualIP
}

// CheckVirtualIP returns an error if the cluster's virtual IP is invalid, or is the own address of one of the given
// nodes. resilver removes the virtual IP from every replica, so a node with that address would drop off the network.
func (c *Cluster) CheckVirtualIP(ctx context.Context, nodes []Node) error {
	if !c.hasVirtualIP() {
		return nil
	}
	vip, err := config.ParseVirtualIP(c.VirtualIP)
	if err != nil {
		return fmt.Errorf("the cluster's virtual IP is invalid: %w", err)
	}

	address := net.IP(vip.Addr.AsSlice())
	for _, n := range nodes {
		if slices.ContainsFunc(Resolve(ctx, n.Address), address.Equal) {
			return fmt.Errorf("%s cannot be both the virtual IP and the address of %s: the virtual IP must be an address that no host has",
				vip.Addr, n.Name)
		}
	}
	return nil
}
