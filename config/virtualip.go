package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strings"
)

// VirtualIP is the value of node.virtual_ip.
type VirtualIP struct {
	Addr netip.Addr
	// Device is the network interface. If empty, it is the one whose subnet contains Addr.
	Device string
}

var deviceName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}$`)

// ParseVirtualIP reads "ADDRESS" or "ADDRESS dev INTERFACE". It ignores a prefix length, as in 10.0.0.100/24, because
// the address is always added without a subnet.
func ParseVirtualIP(text string) (VirtualIP, error) {
	var vip VirtualIP
	switch words := strings.Fields(text); {
	case len(words) == 3 && words[1] == "dev":
		text, vip.Device = words[0], words[2]
		if !deviceName.MatchString(vip.Device) {
			return VirtualIP{}, fmt.Errorf("%q is not the name of a network interface", vip.Device)
		}
	case len(words) == 1:
		text = words[0]
	}

	var err error
	if prefix, prefixErr := netip.ParsePrefix(text); prefixErr == nil {
		vip.Addr = prefix.Addr()
	} else if vip.Addr, err = netip.ParseAddr(text); err != nil {
		return VirtualIP{}, fmt.Errorf("%q is not an IP address", text)
	}

	if vip.Addr.Zone() != "" {
		return VirtualIP{}, errors.New("the address must not have a zone")
	}
	if vip.Addr = vip.Addr.Unmap(); !vip.Addr.IsGlobalUnicast() {
		return VirtualIP{}, fmt.Errorf("%s is a loopback, link-local, multicast or unspecified address", vip.Addr)
	}
	return vip, nil
}

// String returns the form that [ParseVirtualIP] reads, or "" for the zero value.
func (v VirtualIP) String() string {
	switch {
	case !v.Addr.IsValid():
		return ""
	case v.Device == "":
		return v.Addr.String()
	}
	return v.Addr.String() + " dev " + v.Device
}

// IsCoveredBy reports whether a mysqld with this bind_address accepts connections to the virtual IP v. The parameter
// mariadb matters for the value "::", which includes IPv4 on MySQL but not on MariaDB.
func (v VirtualIP) IsCoveredBy(bindAddress string, mariadb bool) bool {
	for entry := range strings.SplitSeq(bindAddress, ",") {
		entry = strings.TrimSpace(entry)
		if entry == "" || entry == "*" || entry == "::" && !mariadb {
			return true
		}
		if addr, err := netip.ParseAddr(entry); err == nil && (addr == v.Addr || addr.IsUnspecified() && addr.Is4() == v.Addr.Is4()) {
			return true
		}
	}
	return false
}

// VirtualIP returns the parsed value of the configuration key node.virtual_ip, and whether that key is set. c must have
// been validated.
func (c *Config) VirtualIP() (VirtualIP, bool) {
	vip, err := ParseVirtualIP(c.Node.VirtualIP)
	return vip, err == nil
}

// checkVirtualIP validates the configuration key node.virtual_ip, if it is set. The address must not be that of a node,
// and an arbiter must not have the key.
func (c *Config) checkVirtualIP(k *checker) {
	const key = "node.virtual_ip"
	if c.Node.VirtualIP == "" {
		return
	}
	if c.Node.Arbiter {
		k.report(key, "an arbiter is never the primary", "remove this key")
		return
	}
	vip, err := ParseVirtualIP(c.Node.VirtualIP)
	if err != nil {
		k.report(key, err.Error(), "use an unused address of the nodes' subnet, such as 10.0.0.100, or name the interface, as in `10.0.0.100 dev eth1`")
		return
	}

	// resilver removes the address from every replica, so a mistake here would take a node off the network.
	hosts := []string{c.Cluster.Bind, c.Cluster.Advertise}
	for _, peer := range c.Cluster.Join {
		host, _, _ := net.SplitHostPort(peer) // checkCluster reports an error
		hosts = append(hosts, host)
	}
	for _, host := range hosts {
		if addr, err := netip.ParseAddr(host); err == nil && addr.Unmap() == vip.Addr {
			k.report(key, vip.Addr.String()+" is the address of a node", "use an address that no host has")
			return
		}
	}

	if bind, err := netip.ParseAddr(c.Cluster.Bind); err == nil && bind.IsUnspecified() && c.Cluster.Advertise == "" {
		k.report(key, "the sidecar could take the virtual IP for its own address", "set cluster.advertise to this node's own address")
	}
}
