package lab

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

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

// listPartitions returns the directions in which the switch drops all packets, in the form "db1 to db2".
func (c *Cluster) listPartitions(ctx context.Context) ([]string, error) {
	if !c.setup.Hosts {
		return nil, nil
	}

	rules, err := c.runNft(ctx, "list chain bridge cuts forward")
	var directions []string
	for _, match := range dropRulePattern.FindAllSubmatch(rules, -1) {
		directions = append(directions, fmt.Sprintf("%s to %s", match[1], match[2]))
	}
	slices.Sort(directions)
	return slices.Compact(directions), err
}

// Partition drops all packets between two nodes, until RestoreNetwork. Earlier partitions stay in effect. It needs a lab with
// hosts.
func (c *Cluster) Partition(ctx context.Context, a, b *Node) error {
	return c.updateFirewall(ctx, dropRule(a, b), dropRule(b, a))
}

// PartitionOneWay drops the packets from a to b, until RestoreNetwork. Those from b to a still arrive.
func (c *Cluster) PartitionOneWay(ctx context.Context, a, b *Node) error {
	return c.updateFirewall(ctx, dropRule(a, b))
}

// Isolate drops all packets between a node and the other nodes, including the arbiter, until RestoreNetwork.
func (c *Cluster) Isolate(ctx context.Context, n *Node) error {
	var rules []string
	for _, other := range c.Members() {
		if other != n {
			rules = append(rules, dropRule(n, other), dropRule(other, n))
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

// RestoreNetwork removes all partitions and packet loss, and unblocks all ports.
func (c *Cluster) RestoreNetwork(ctx context.Context) error {
	return c.updateFirewall(ctx, "flush table bridge cuts")
}
