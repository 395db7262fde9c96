package lab

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// Every lab with hosts has the same two extra subnets, so that a virtual IP can be configured before the lab has
// claimed its own. Labs do not see each other's networks.
const (
	VirtualIPv4 = "10.78.0.200"
	VirtualIPv6 = "fd78::200"

	clientsHostNumber = 100
)

// joinVirtualSubnets returns the arguments for the ip commands that give a host its own addresses in the subnets of the
// virtual IPs.
func joinVirtualSubnets(namespace, device string, number int) [][]string {
	commands := [][]string{{"-n", namespace, "address", "add", fmt.Sprintf("10.78.0.%d/24", number), "dev", device}}
	if exists("/proc/net/if_inet6") {
		commands = append(commands, []string{"-n", namespace, "address", "add", fmt.Sprintf("fd78::%d/64", number), "dev", device, "nodad"})
	}
	return commands
}

// HasAddress reports whether the node's host has an IP address.
func (n *Node) HasAddress(address string) (has bool, err error) {
	want := netip.MustParseAddr(address)
	err = n.InNetworkNamespace(func() error {
		all, err := net.InterfaceAddrs()
		has = slices.ContainsFunc(all, func(a net.Addr) bool {
			prefix, err := netip.ParsePrefix(a.String())
			return err == nil && prefix.Addr() == want
		})
		return err
	})
	return has, err
}
