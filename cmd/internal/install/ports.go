package install

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config"
)

// This file tests the ports between the nodes before anything listens on them. A host refuses a connection to a port
// that is open and unused. A firewall drops the packet, or reports the host as unreachable.

const (
	portTimeout    = 4 * time.Second // long enough for two retransmissions
	udpTimeout     = time.Second
	defaultSQLPort = "3306"
)

// Network is what `resilver setup` needs to know about a node's firewall. Ports are written as 7373/udp.
type Network struct {
	Ports    []string            `json:"ports"`    // on which this node will listen
	Blocked  map[string][]string `json:"blocked"`  // the ports of other nodes that this one cannot reach
	Firewall string              `json:"firewall"` // firewalld, ufw or empty
}

// ProbeNetwork tests whether this host can reach the ports of the cluster's other nodes. The parameter from is this
// node's installation file, which lists the nodes. They are assumed to use the same ports as this node. If cfg or
// server is nil, default ports are used.
func (m Machine) ProbeNetwork(ctx context.Context, from *bundle.Bundle, cfg *config.Config, server *Server) Network {
	cluster := cmp.Or(cfg, config.Default()).Cluster
	gossip := strconv.Itoa(cluster.GossipPort)
	sidecarPorts := []string{gossip + "/tcp", gossip + "/udp", strconv.Itoa(cluster.PeerPort) + "/tcp"}

	network := Network{Ports: sidecarPorts, Blocked: map[string][]string{}, Firewall: m.firewall()}
	if !from.IsArbiter() { // an arbiter needs no access to the SQL port either
		sqlPort := defaultSQLPort
		if server != nil {
			sqlPort = server.Variables["port"]
		}
		network.Ports = append(slices.Clone(sidecarPorts), sqlPort+"/tcp")
	}

	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, node := range from.Nodes {
		if node.Name == from.Node {
			continue
		}
		ports := network.Ports
		if node.Arbiter {
			ports = sidecarPorts
		}

		for _, port := range ports {
			probes.Go(func() {
				if isBlocked(ctx, node.Address, port) {
					mu.Lock()
					defer mu.Unlock()
					network.Blocked[node.Name] = append(network.Blocked[node.Name], port)
				}
			})
		}
	}
	probes.Wait()
	return network
}

// isBlocked reports whether a firewall blocks a port, such as 7373/udp, on a host. It cannot detect a firewall that
// silently drops only UDP, or one that answers like a closed port.
func isBlocked(ctx context.Context, host, port string) bool {
	number, protocol, _ := strings.Cut(port, "/")
	dialer := net.Dialer{Timeout: portTimeout}
	conn, err := dialer.DialContext(ctx, protocol, net.JoinHostPort(host, number))
	if err != nil {
		return !errors.Is(err, syscall.ECONNREFUSED)
	}
	defer func() { _ = conn.Close() }()
	if protocol == "tcp" {
		return false
	}

	_ = conn.SetDeadline(time.Now().Add(udpTimeout))
	if _, err = conn.Write(nil); err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.EACCES) || errors.Is(err, syscall.EPERM)
}

// firewall returns the name of the firewall tool that is installed on this host, or "" if it finds none.
func (m Machine) firewall() string {
	switch {
	case m.exists("/usr/bin/firewall-cmd"):
		return "firewalld"
	case m.exists("/usr/sbin/ufw"):
		return "ufw"
	}
	return ""
}

// OpenPortsCommand returns the command that opens all of the node's ports, or "" if its firewall is unknown.
func (n Network) OpenPortsCommand() string {
	switch n.Firewall {
	case "firewalld":
		return "sudo firewall-cmd --permanent --add-port=" + strings.Join(n.Ports, " --add-port=") + " && sudo firewall-cmd --reload"
	case "ufw":
		return "sudo ufw allow " + strings.Join(n.Ports, " && sudo ufw allow ")
	}
	return ""
}
