package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

// namespaces is where ip has the names of network namespaces.
const namespaces = "/run/netns"

// switchName is the host that all others are plugged into.
const switchName = "switch"

// hostTools are the programs that hosts need, and Debian's packages of them.
var hostTools = [][2]string{{"ip", "iproute2"}, {"nft", "nftables"}, {"nsenter", "util-linux"}}

// checkHosts says whether this machine can give nodes a network of their own.
func checkHosts(id identity) error {
	if !id.root {
		return errors.New("hosts: only root can give nodes a network of their own")
	}
	var errs []error
	for _, tool := range hostTools {
		if _, err := exec.LookPath(tool[0]); err != nil {
			errs = append(errs, fmt.Errorf("hosts: there is no %s on the PATH: install %s", tool[0], tool[1]))
		}
	}
	return errors.Join(errs...)
}

// namespaceOf is the path of the network namespace of a host, or of the switch,
// of the lab with that number.
func namespaceOf(subnet int, host string) string {
	return filepath.Join(namespaces, fmt.Sprintf("resilver-lab-%d-%s", subnet, host))
}

// inhabited says that programs run on the hosts of a lab, whoever has claimed its
// number by now.
func inhabited(ctx context.Context, subnet int) bool {
	hosts, _ := filepath.Glob(namespaceOf(subnet, "*")) // the pattern is a good one
	for _, host := range hosts {
		if pids, err := output(ctx, "ip", "netns", "pids", filepath.Base(host)); err == nil && len(pids) > 0 {
			return true
		}
	}
	return false
}

// makeHosts gives each node a network of its own, and plugs it into a switch in
// one more. Nothing of it is seen on the machine's own network. What a lab that
// was killed has left under these names goes.
func (c *Cluster) makeHosts(ctx context.Context) error {
	if err := c.removeHosts(ctx); err != nil {
		return err
	}
	center := filepath.Base(namespaceOf(c.setup.Subnet, switchName))
	commands := [][]string{
		{"netns", "add", center},
		{"-n", center, "link", "add", "br0", "type", "bridge"},
		{"-n", center, "link", "set", "br0", "up"},
	}
	for _, n := range c.Nodes {
		host := filepath.Base(n.Namespace)
		commands = append(commands, [][]string{
			{"netns", "add", host},
			{"-n", center, "link", "add", n.Name, "type", "veth", "peer", "name", "eth0", "netns", host},
			{"-n", center, "link", "set", n.Name, "master", "br0", "up"},
			{"-n", host, "address", "add", n.Address + "/24", "dev", "eth0"},
			{"-n", host, "link", "set", "eth0", "up"},
			{"-n", host, "link", "set", "lo", "up"},
		}...)
	}
	for _, args := range commands {
		if _, err := output(ctx, "ip", args...); err != nil {
			return fmt.Errorf("make the hosts' network: %w", err)
		}
	}
	return c.makeCuts(ctx)
}

// restoreHosts makes the hosts' network again where it is gone, as after a reboot.
func (c *Cluster) restoreHosts(ctx context.Context) error {
	if !c.setup.Hosts {
		return nil
	}
	if other := usurper(c.setup.Subnet, c.Dir); other != "" {
		return fmt.Errorf("the lab in %s has the network of this one now: end that one first", other)
	}
	if exists(namespaceOf(c.setup.Subnet, switchName)) {
		return nil
	}
	return c.makeHosts(ctx)
}

// removeHosts ends the network of the lab's hosts, and whatever else has their
// names. Their programs must have ended.
func (c *Cluster) removeHosts(ctx context.Context) error {
	if !c.setup.Hosts || usurper(c.setup.Subnet, c.Dir) != "" {
		return nil
	}
	left, err := filepath.Glob(namespaceOf(c.setup.Subnet, "*"))
	for _, path := range left {
		_, failed := output(ctx, "ip", "netns", "delete", filepath.Base(path))
		err = errors.Join(err, failed)
	}
	if err != nil {
		return fmt.Errorf("remove the hosts' network: %w", err)
	}
	return nil
}

// onHost is a command line that runs in the node's network.
func (n *Node) onHost(argv []string) []string {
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
				return fmt.Errorf("%s: enter its network: %w", n.Name, err)
			}
			defer func() { err = errors.Join(err, network.Close()) }()
			if err := unix.Setns(int(network.Fd()), unix.CLONE_NEWNET); err != nil {
				return fmt.Errorf("%s: enter its network: %w", n.Name, err)
			}
			return f()
		}()
	}()
	return <-ended
}
