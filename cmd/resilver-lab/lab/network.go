package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// subnetClaimsDir is where the labs on this machine reserve their subnets. It has one symbolic link per subnet number,
// which points to the lab's directory. The subnet is free again once that directory is gone.
const subnetClaimsDir = "/tmp/resilver-lab.claims"

// claimSubnet takes a free network 127.0.X.0 for the lab in dir.
func claimSubnet(ctx context.Context, dir string, nodes int) (subnet int, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	folder, err := openClaimsDir()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, folder.Close()) }()
	if err := flock(ctx, folder); err != nil {
		return 0, err
	}
	for x := 1; x <= 254; x++ {
		link := claimPath(x)
		if holder, err := os.Readlink(link); err == nil {
			if exists(holder) || os.Remove(link) != nil {
				continue // in use, or left behind by another user
			}
		}
		if !arePortsFree(ctx, x, nodes) || areHostsInUse(ctx, x) {
			continue
		}
		if err := os.Symlink(dir, link); err != nil {
			return 0, fmt.Errorf("reserve a subnet: %w", err)
		}
		return x, nil
	}
	return 0, errors.New("reserve a subnet: every 127.0.X.0 is in use; remove a lab with `resilver-lab down`")
}

// openClaimsDir opens the folder of claims, which all users of the machine share.
func openClaimsDir() (*os.File, error) {
	err := os.Mkdir(subnetClaimsDir, 0o755)
	if err == nil {
		err = os.Chmod(subnetClaimsDir, 0o777|fs.ModeSticky)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("create the subnet reservation directory: %w", err)
	}
	folder, err := os.Open(subnetClaimsDir)
	if err != nil {
		return nil, fmt.Errorf("open the subnet reservation directory: %w", err)
	}
	return folder, nil
}

// claimPath returns the path of the symbolic link that reserves a subnet.
func claimPath(subnet int) string { return filepath.Join(subnetClaimsDir, strconv.Itoa(subnet)) }

// otherSubnetOwner returns the directory of another lab that has claimed the subnet of the lab in dir, or "" if there
// is none. That can happen after the original claim was lost, for example in a reboot.
func otherSubnetOwner(subnet int, dir string) string {
	holder, err := os.Readlink(claimPath(subnet))
	if err != nil || holder == dir || !exists(holder) {
		return ""
	}
	return holder
}

// releaseSubnet gives the network back, if the claim is still that of dir.
func releaseSubnet(subnet int, dir string) error {
	holder, err := os.Readlink(claimPath(subnet))
	if err != nil || holder != dir {
		return nil //nolint:nilerr // no claim of ours: nothing to give back
	}
	return os.Remove(claimPath(subnet))
}

// arePortsFree says that the ports a lab needs are free.
func arePortsFree(ctx context.Context, subnet, nodes int) bool {
	for node := 1; node <= nodes; node++ {
		for _, port := range []int{mysqlPort, gossipPort, peerPort, httpPort} {
			var lc net.ListenConfig
			l, err := lc.Listen(ctx, "tcp4", fmt.Sprintf("127.0.%d.%d:%d", subnet, node, port))
			if err != nil || l.Close() != nil {
				return false
			}
		}
	}
	return true
}

// namespacesDir is where `ip netns` keeps the named network namespaces.
const namespacesDir = "/run/netns"

// switchName names the network namespace with the bridge that connects all hosts of a lab.
const switchName = "switch"

// hostTools are the programs that hosts need, and Debian's packages of them.
var hostTools = [][2]string{{"ip", "iproute2"}, {"nft", "nftables"}, {"nsenter", "util-linux"}}

// checkHostsSupported says whether this machine can give nodes a network of their own.
func checkHostsSupported(id systemUsers) error {
	if !id.isRoot {
		return errors.New("--hosts needs root to create network namespaces")
	}
	var errs []error
	for _, tool := range hostTools {
		if _, err := exec.LookPath(tool[0]); err != nil {
			errs = append(errs, fmt.Errorf("--hosts needs %s on the PATH: install %s", tool[0], tool[1]))
		}
	}
	return errors.Join(errs...)
}

// namespacePath returns the path of the network namespace of a host, or of the switch, in the lab with that subnet
// number.
func namespacePath(subnet int, host string) string {
	return filepath.Join(namespacesDir, fmt.Sprintf("resilver-lab-%d-%s", subnet, host))
}

// areHostsInUse says that programs run on the hosts of a lab, whoever has claimed its
// number by now.
func areHostsInUse(ctx context.Context, subnet int) bool {
	hosts, _ := filepath.Glob(namespacePath(subnet, "*")) // the pattern is a good one
	for _, host := range hosts {
		if pids, err := runCommand(ctx, "ip", "netns", "pids", filepath.Base(host)); err == nil && len(pids) > 0 {
			return true
		}
	}
	return false
}

// createHosts gives each node a network of its own, and plugs it into a switch in
// one more. Nothing of it is seen on the machine's own network. What a lab that
// was killed has left under these names goes.
func (c *Cluster) createHosts(ctx context.Context) error {
	if err := c.removeHosts(ctx); err != nil {
		return err
	}
	center := filepath.Base(namespacePath(c.setup.Subnet, switchName))
	commands := [][]string{
		{"netns", "add", center},
		{"-n", center, "link", "add", "br0", "type", "bridge"},
		{"-n", center, "link", "set", "br0", "up"},
		{"-n", center, "address", "add", c.clientHost().Address + "/24", "dev", "br0"},
		{"-n", center, "link", "set", "lo", "up"},
	}
	commands = append(commands, joinVirtualSubnets(center, "br0", clientsHostNumber)...)
	for i, n := range c.Members() {
		host := filepath.Base(n.Namespace)
		commands = append(commands, [][]string{
			{"netns", "add", host},
			{"-n", center, "link", "add", n.Name, "type", "veth", "peer", "name", "eth0", "netns", host},
			{"-n", center, "link", "set", n.Name, "master", "br0", "up"},
			{"-n", host, "address", "add", n.Address + "/24", "dev", "eth0"},
			{"-n", host, "link", "set", "eth0", "up"},
			{"-n", host, "link", "set", "lo", "up"},
		}...)
		commands = append(commands, joinVirtualSubnets(host, "eth0", i+1)...)
	}
	for _, args := range commands {
		if _, err := runCommand(ctx, "ip", args...); err != nil {
			return fmt.Errorf("create the network namespaces: %w", err)
		}
	}
	return errors.Join(c.createPartitionTable(ctx), c.firewallArbiter(ctx))
}

// clientHost is where these and their balancer are: at the switch, so that no cut keeps them from a node.
func (c *Cluster) clientHost() *Node {
	first := c.Nodes[0]
	n := new(Node)
	n.Name, n.Address = "clients", first.Address[:strings.LastIndexByte(first.Address, '.')]+".100"
	if c.setup.Hosts {
		n.Namespace = namespacePath(c.setup.Subnet, switchName)
	}
	return n
}

// dial opens a connection from the clients' host.
func (c *Cluster) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = c.clientHost().OnHost(func() error {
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

// removeHosts ends the network of the lab's hosts, and whatever else has their
// names. Their programs must have ended.
func (c *Cluster) removeHosts(ctx context.Context) error {
	if !c.setup.Hosts || otherSubnetOwner(c.setup.Subnet, c.Dir) != "" {
		return nil
	}
	left, err := filepath.Glob(namespacePath(c.setup.Subnet, "*"))
	for _, path := range left {
		_, failed := runCommand(ctx, "ip", "netns", "delete", filepath.Base(path))
		err = errors.Join(err, failed)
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

// OnHost runs f in the node's network: the sockets that f opens itself, not in
// another goroutine, are there, and stay there. In a lab without hosts that is
// the machine's network.
func (n *Node) OnHost(f func() error) error {
	if n.Namespace == "" {
		return f()
	}
	ended := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		ended <- func() (err error) {
			network, err := os.Open(n.Namespace)
			if err != nil {
				return fmt.Errorf("%s: enter the network namespace: %w", n.Name, err)
			}
			defer func() { err = errors.Join(err, network.Close()) }()
			if err := unix.Setns(int(network.Fd()), unix.CLONE_NEWNET); err != nil {
				return fmt.Errorf("%s: enter the network namespace: %w", n.Name, err)
			}
			return f()
		}()
	}()
	return <-ended
}

// createPartitionTable creates the nftables table for network partitions on the switch. Its forward chain sees the
// packets between nodes, and its output chain those from the clients to a node.
func (c *Cluster) createPartitionTable(ctx context.Context) error {
	return c.updateFirewall(ctx, "add table bridge cuts",
		"add chain bridge cuts forward { type filter hook forward priority 0; }",
		"add chain bridge cuts output { type filter hook output priority 0; }")
}

// updateFirewall runs nftables commands on the switch, atomically.
func (c *Cluster) updateFirewall(ctx context.Context, commands ...string) error {
	if !c.setup.Hosts {
		return errors.New("this lab does not support network partitions: start one with `resilver-lab up --hosts`")
	}
	if _, err := c.runNft(ctx, strings.Join(commands, "\n")); err != nil {
		return fmt.Errorf("update the network partition rules: %w", err)
	}
	return nil
}

// runNft runs nft in the switch's network namespace and returns its output.
func (c *Cluster) runNft(ctx context.Context, commands string) ([]byte, error) {
	return runCommand(ctx, "nsenter", "--net="+namespacePath(c.setup.Subnet, switchName), "nft", commands)
}

// dropRule returns the nftables rule that silently drops the packets from a to b, so that connections hang. ARP still
// passes, because on a real network a router between the two would answer it.
func dropRule(a, b *Node) string {
	return fmt.Sprintf("add rule bridge cuts forward iifname %s oifname %s ether type != arp drop", a.Name, b.Name)
}

// dropRulePattern matches a rule of dropRule in the output of nft, and captures the sender and the recipient.
var dropRulePattern = regexp.MustCompile(`iifname "(\w+)" oifname "(\w+)"`)

// listPartitions are the ways on which packets are lost, as "db1 to db2".
func (c *Cluster) listPartitions(ctx context.Context) ([]string, error) {
	if !c.setup.Hosts {
		return nil, nil
	}
	rules, err := c.runNft(ctx, "list chain bridge cuts forward")
	var ways []string
	for _, m := range dropRulePattern.FindAllSubmatch(rules, -1) {
		ways = append(ways, fmt.Sprintf("%s to %s", m[1], m[2]))
	}
	slices.Sort(ways)
	return slices.Compact(ways), err
}

// Cut cuts the network between two nodes of a lab with hosts, until RestoreNetwork; cuts
// add up.
func (c *Cluster) Cut(ctx context.Context, a, b *Node) error {
	return c.updateFirewall(ctx, dropRule(a, b), dropRule(b, a))
}

// CutOneWay loses what a sends to b; what b sends still arrives.
func (c *Cluster) CutOneWay(ctx context.Context, a, b *Node) error {
	return c.updateFirewall(ctx, dropRule(a, b))
}

// CutOff isolates a node from all others, including the arbiter.
func (c *Cluster) CutOff(ctx context.Context, a *Node) error {
	var rules []string
	for _, b := range c.Members() {
		if b != a {
			rules = append(rules, dropRule(a, b), dropRule(b, a))
		}
	}
	return c.updateFirewall(ctx, rules...)
}

// LosePackets drops a random 5 % of the packets between a node and the others, until RestoreNetwork.
func (c *Cluster) LosePackets(ctx context.Context, n *Node) error {
	const rule = "add rule bridge cuts forward %s %s numgen random mod 100 < 5 drop"
	return c.updateFirewall(ctx, fmt.Sprintf(rule, "iifname", n.Name), fmt.Sprintf(rule, "oifname", n.Name))
}

// BlockPeerPort drops the sidecars' peer connections to and from a node, until RestoreNetwork.
// Gossip and SQL are unaffected.
func (c *Cluster) BlockPeerPort(ctx context.Context, n *Node) error {
	var rules []string
	for _, direction := range []string{"iifname", "oifname"} {
		for _, end := range []string{"sport", "dport"} {
			rules = append(rules, fmt.Sprintf("add rule bridge cuts forward %s %s tcp %s %d drop", direction, n.Name, end, peerPort))
		}
	}
	return c.updateFirewall(ctx, rules...)
}

// BlockSQLPort drops what the other nodes and the clients send to a node's SQL port, until RestoreNetwork.
// The Unix socket keeps working, and so do connections from the node itself.
func (c *Cluster) BlockSQLPort(ctx context.Context, n *Node) error {
	if err := n.requireServer(); err != nil {
		return err
	}
	c.hangInjected.Store(true)
	return c.updateFirewall(ctx, dropSQLRule("forward", n), dropSQLRule("output", n))
}

// BlockSQLPortForNodes is like BlockSQLPort, but the clients still reach the node.
func (c *Cluster) BlockSQLPortForNodes(ctx context.Context, n *Node) error {
	if err := n.requireServer(); err != nil {
		return err
	}
	return c.updateFirewall(ctx, dropSQLRule("forward", n))
}

// BlockSQLPortFor drops only what one node sends to another's SQL port.
func (c *Cluster) BlockSQLPortFor(ctx context.Context, n, from *Node) error {
	if err := n.requireServer(); err != nil {
		return err
	}
	return c.updateFirewall(ctx, fmt.Sprintf("add rule bridge cuts forward iifname %s oifname %s tcp dport %d drop", from.Name, n.Name, n.Port))
}

func dropSQLRule(chain string, n *Node) string {
	return fmt.Sprintf("add rule bridge cuts %s oifname %s tcp dport %d drop", chain, n.Name, n.Port)
}

// RestoreNetwork ends all cuts and unblocks all ports.
func (c *Cluster) RestoreNetwork(ctx context.Context) error {
	return c.updateFirewall(ctx, "flush table bridge cuts")
}
