//go:build simulation

package simulation

import (
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// The methods in this file inject one fault each, note it in the trace, and do not block.

// KillServer kills mysqld. The next one accepts connections after d.
func (n *Node) KillServer(d time.Duration) {
	if n.Mysqld.Alive() {
		n.c.note("mysqld on %s is killed, and is down for %s", n.Name, d)
		n.serverDownUntil = machine.Now().Add(d)
		n.Mysqld.Kill()
	}
}

// KillSidecar kills the sidecar. The next one starts after d.
func (n *Node) KillSidecar(d time.Duration) {
	if n.Sidecar.Alive() {
		n.c.note("the sidecar on %s is killed, and is down for %s", n.Name, d)
		n.keepSidecarDown(d)
		n.Sidecar.Kill()
	}
}

// StopSidecar sends the sidecar SIGTERM. The next one starts after d, or when it has ended.
func (n *Node) StopSidecar(d time.Duration) {
	if n.Sidecar.Alive() {
		n.c.note("the sidecar on %s is stopped for %s", n.Name, d)
		n.keepSidecarDown(d)
		n.Sidecar.Terminate()
	}
}

func (n *Node) keepSidecarDown(d time.Duration) {
	n.sidecarDownUntil = machine.Now().Add(d)
	machine.After(d, n.StartSidecar)
}

// StopService stops the supervisor, and so mysqld, as an operator does. Both are back after d.
func (n *Node) StopService(d time.Duration) {
	if n.Supervisor.Alive() {
		n.c.note("the service of mysqld on %s is stopped for %s", n.Name, d)
		n.serverDownUntil = machine.Now().Add(d)
		n.Supervisor.Terminate()
	}
}

// Freeze stops one of the node's processes for d. p may be nil.
func (n *Node) Freeze(name string, p *machine.Process, d time.Duration) {
	if p.Alive() {
		n.c.note("%s on %s is frozen for %s", name, n.Name, d)
		p.Freeze(d)
	}
}

// PowerCycle cuts the power, and boots the host after d.
func (n *Node) PowerCycle(d time.Duration) {
	if !n.On() {
		return
	}
	n.c.note("%s loses power for %s", n.Name, d)
	n.PowerOff()
	machine.After(d, func() {
		n.c.note("%s boots", n.Name)
		n.Boot()
		machine.After(n.c.between(0, time.Second), n.startSupervisor)
		machine.After(n.c.between(0, 2*time.Second), n.StartSidecar)
	})
}

// Direction selects the packets that a partition drops.
type Direction string

// The directions, as seen from the node.
const (
	Both     Direction = "in both directions"
	Outgoing Direction = "outwards"
	Incoming Direction = "inwards"
)

// Partition drops the packets between the node and others for d. If ports are given, it drops only theirs.
func (n *Node) Partition(others []*Node, direction Direction, d time.Duration, ports ...uint16) {
	n.c.note("%s is cut off from %v %s for %s; ports: %v", n.Name, others, direction, d, ports)
	n.c.disturbNetwork(d)
	if len(ports) == 0 {
		ports = []uint16{0}
	}
	for _, other := range others {
		for _, port := range ports {
			if direction != Incoming {
				n.c.m.Cut(n.Host, other.Host, port, d)
			}
			if direction != Outgoing {
				n.c.m.Cut(other.Host, n.Host, port, d)
			}
		}
	}
}

// Isolate partitions the node from all others for d.
func (n *Node) Isolate(d time.Duration) { n.Partition(n.Others(), Both, d) }

// Others returns the other members.
func (n *Node) Others() (others []*Node) {
	for _, other := range n.c.Members {
		if other != n {
			others = append(others, other)
		}
	}
	return others
}

func (n *Node) String() string { return n.Name }

// Delay delays the packets from the node to others by up to delay, for d. If port is not 0, it delays only its packets.
func (n *Node) Delay(others []*Node, port uint16, delay, d time.Duration) {
	n.c.note("packets from %s to %v take up to %s for %s; port: %d", n, others, delay, d, port)
	n.c.disturbNetwork(d + delay)
	for _, other := range others {
		n.c.m.Slow(n.Host, other.Host, port, delay, d)
	}
}

func (c *Cluster) disturbNetwork(d time.Duration) {
	if end := machine.Now().Add(d); end.After(c.partitionsEndAt) {
		c.partitionsEndAt = end
	}
}
