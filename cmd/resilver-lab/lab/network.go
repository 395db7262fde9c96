package lab

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// namespacesDir is where `ip netns` keeps the named network namespaces.
const namespacesDir = "/run/netns"

// switchName names the network namespace with the bridge that connects all hosts of a lab.
const switchName = "switch"

// hostTools are the programs that a lab with network namespaces needs.
var hostTools = []struct{ program, debianPackage string }{
	{"ip", "iproute2"},
	{"nft", "nftables"},
	{"nsenter", "util-linux"},
}

// checkHostsSupported returns an error if the lab cannot give each node its own network namespace on this machine.
func checkHostsSupported(users systemUsers) error {
	if !users.isRoot {
		return errors.New("--hosts needs root to create network namespaces")
	}

	var errs []error
	for _, tool := range hostTools {
		if _, err := exec.LookPath(tool.program); err != nil {
			errs = append(errs, fmt.Errorf("--hosts needs %s on the PATH: install %s", tool.program, tool.debianPackage))
		}
	}
	return errors.Join(errs...)
}

// namespacePath returns the path of the network namespace of a host, or of the switch, in the lab with that subnet
// number.
func namespacePath(subnet int, host string) string {
	return filepath.Join(namespacesDir, fmt.Sprintf("resilver-lab-%d-%s", subnet, host))
}

// areHostsInUse reports whether any process runs in a network namespace of that subnet, whichever lab has claimed it.
func areHostsInUse(ctx context.Context, subnet int) bool {
	namespaces, _ := filepath.Glob(namespacePath(subnet, "*")) // Glob fails only for a malformed pattern
	for _, namespace := range namespaces {
		if pids, err := runCommand(ctx, "ip", "netns", "pids", filepath.Base(namespace)); err == nil && len(pids) > 0 {
			return true
		}
	}
	return false
}

// createHosts gives each node its own network namespace, and connects them with a bridge in a further namespace, the
// switch. None of this is visible on the machine's own network. It first removes any namespaces with the same names
// that a killed lab has left behind.
func (c *Cluster) createHosts(ctx context.Context) error {
	if err := c.removeHosts(ctx); err != nil {
		return err
	}

	switchNS := filepath.Base(namespacePath(c.setup.Subnet, switchName))
	ipCommands := [][]string{
		{"netns", "add", switchNS},
		{"-n", switchNS, "link", "add", "br0", "type", "bridge"},
		{"-n", switchNS, "link", "set", "br0", "up"},
		{"-n", switchNS, "address", "add", c.clientHost().Address + "/24", "dev", "br0"},
		{"-n", switchNS, "link", "set", "lo", "up"},
	}
	ipCommands = append(ipCommands, joinVirtualSubnets(switchNS, "br0", clientsHostNumber)...)

	for i, n := range c.Members() {
		nodeNS := filepath.Base(n.Namespace)
		ipCommands = append(ipCommands, [][]string{
			{"netns", "add", nodeNS},
			{"-n", switchNS, "link", "add", n.Name, "type", "veth", "peer", "name", "eth0", "netns", nodeNS},
			{"-n", switchNS, "link", "set", n.Name, "master", "br0", "up"},
			{"-n", nodeNS, "address", "add", n.Address + "/24", "dev", "eth0"},
			{"-n", nodeNS, "link", "set", "eth0", "up"},
			{"-n", nodeNS, "link", "set", "lo", "up"},
		}...)
		ipCommands = append(ipCommands, joinVirtualSubnets(nodeNS, "eth0", i+1)...)
	}

	for _, args := range ipCommands {
		if _, err := runCommand(ctx, "ip", args...); err != nil {
			return fmt.Errorf("create the network namespaces: %w", err)
		}
	}
	return errors.Join(c.createPartitionTable(ctx), c.firewallArbiter(ctx))
}

// clientHost returns a pseudo-node for the host on which clients and load balancers run. It has only a name, an address
// and a namespace. That namespace is the switch's, so partitions between nodes do not affect the clients.
func (c *Cluster) clientHost() *Node {
	nodeAddress := c.Nodes[0].Address
	network := nodeAddress[:strings.LastIndexByte(nodeAddress, '.')]

	host := &Node{Description: Description{Name: "clients", Address: network + ".100"}}
	if c.setup.Hosts {
		host.Namespace = namespacePath(c.setup.Subnet, switchName)
	}
	return host
}

// dial opens a connection from the clients' host.
func (c *Cluster) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = c.clientHost().InNetworkNamespace(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// ensureHosts creates the lab's network namespaces again if they are gone, for example after a reboot.
func (c *Cluster) ensureHosts(ctx context.Context) error {
	if !c.setup.Hosts {
		return nil
	}
	if other := otherSubnetOwner(c.setup.Subnet, c.Dir); other != "" {
		return fmt.Errorf("the lab in %s now uses this lab's subnet: stop that lab first", other)
	}
	if exists(namespacePath(c.setup.Subnet, switchName)) {
		return nil
	}
	return c.createHosts(ctx)
}

// removeHosts deletes all network namespaces of the lab's subnet, unless another lab has claimed it since. The
// processes in them must have exited.
func (c *Cluster) removeHosts(ctx context.Context) error {
	if !c.setup.Hosts || otherSubnetOwner(c.setup.Subnet, c.Dir) != "" {
		return nil
	}

	namespaces, err := filepath.Glob(namespacePath(c.setup.Subnet, "*"))
	for _, namespace := range namespaces {
		_, deleteErr := runCommand(ctx, "ip", "netns", "delete", filepath.Base(namespace))
		err = errors.Join(err, deleteErr)
	}
	if err != nil {
		return fmt.Errorf("remove the network namespaces: %w", err)
	}
	return nil
}

// wrapInNetwork returns a command line that runs argv in the node's network namespace, if it has one.
func (n *Node) wrapInNetwork(argv []string) []string {
	if n.Namespace == "" {
		return argv
	}
	return append([]string{"nsenter", "--net=" + n.Namespace, "--"}, argv...)
}

// InNetworkNamespace runs f in the node's network namespace, or directly if it has none. Sockets that f opens stay in that
// namespace after f returns. This does not apply to sockets that f opens in another goroutine.
func (n *Node) InNetworkNamespace(f func() error) error {
	if n.Namespace == "" {
		return f()
	}

	result := make(chan error)
	go func() {
		// The thread is never unlocked, so it exits with this goroutine and no other code runs in the namespace.
		runtime.LockOSThread()
		result <- n.enterNamespaceAndRun(f)
	}()
	return <-result
}

// enterNamespaceAndRun moves the current thread into the node's network namespace for good, and calls f. The caller
// must have locked its goroutine to the thread.
func (n *Node) enterNamespaceAndRun(f func() error) (err error) {
	namespace, err := os.Open(n.Namespace)
	if err != nil {
		return fmt.Errorf("%s: enter the network namespace: %w", n.Name, err)
	}
	defer func() { err = errors.Join(err, namespace.Close()) }()

	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("%s: enter the network namespace: %w", n.Name, err)
	}
	return f()
}
