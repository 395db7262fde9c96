//go:build simulation

package simulation

import (
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/healing/topology/vip"
)

// This file stands in for the kernel's handling of node.virtual_ip, and checks which hosts have the address.

const (
	virtualIP = "192.0.2.100"
	// addressExpiryDelay is how late the kernel removes an expired address. It is always as late as it may be.
	addressExpiryDelay = time.Second
)

// interceptVirtualIP makes package vip act on the nodes of this cluster.
func (c *Cluster) interceptVirtualIP() {
	local := func() *Node { return c.nodeOf(machine.Current()) }

	type present = func(vip.Host) (bool, error)
	machine.Intercept("resilver/healing/topology/vip.Host.Present", func(present) present {
		return func(vip.Host) (bool, error) { return local().HasVirtualIP(), nil }
	})
	type hold = func(vip.Host, time.Duration) error
	machine.Intercept("resilver/healing/topology/vip.Host.Hold", func(hold) hold {
		return func(_ vip.Host, lifetime time.Duration) error {
			local().virtualIPUntil = machine.Now().Add(lifetime.Truncate(time.Second) + addressExpiryDelay)
			c.checkVirtualIP()
			return nil
		}
	})
	type action = func(vip.Host) error
	machine.Intercept("resilver/healing/topology/vip.Host.Remove", func(action) action {
		return func(vip.Host) error {
			local().virtualIPUntil = time.Time{}
			return nil
		}
	})
	machine.Intercept("resilver/healing/topology/vip.Host.Announce", func(action) action {
		return func(vip.Host) error { return nil }
	})
	machine.Intercept("resilver/healing/topology/vip.CheckCapabilities", func(func() error) func() error {
		return func() error { return nil }
	})
}

// HasVirtualIP reports whether the host has the address.
func (n *Node) HasVirtualIP() bool { return machine.Now().Before(n.virtualIPUntil) }

// PowerOff also loses the address.
func (n *Node) PowerOff() {
	n.virtualIPUntil = time.Time{}
	n.Host.PowerOff()
}

// checkVirtualIP fails if two running hosts have the address. docs/virtual-ip.md excepts one that has just resumed.
func (c *Cluster) checkVirtualIP() {
	holders := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *Node) bool {
		return !n.HasVirtualIP() || !n.Running() || machine.Now().Sub(n.ResumedAt()) < resumeGrace
	})
	if len(holders) > 1 {
		c.Failf("%v have the virtual IP at once", holders)
	}
}
