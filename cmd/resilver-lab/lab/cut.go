package lab

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// makeCuts prepares the switch for cuts: a table whose rules drop packets on
// their way from port to port.
func (c *Cluster) makeCuts(ctx context.Context) error {
	return c.filter(ctx, "add table bridge cuts", "add chain bridge cuts forward { type filter hook forward priority 0; }")
}

// filter gives commands to the packet filter of the switch: all or none.
func (c *Cluster) filter(ctx context.Context, commands ...string) error {
	if !c.setup.Hosts {
		return errors.New("this lab has no hosts that can be cut: start one with resilver-lab up --hosts")
	}
	if _, err := c.nft(ctx, strings.Join(commands, "\n")); err != nil {
		return fmt.Errorf("change the network's cuts: %w", err)
	}
	return nil
}

func (c *Cluster) nft(ctx context.Context, commands string) ([]byte, error) {
	return output(ctx, "nsenter", "--net="+namespaceOf(c.setup.Subnet, switchName), "nft", commands)
}

// lose is the rule by which what a sends to b is lost without a word, so that
// connections hang. Who has which address is still known: on a real network a
// router between them would know.
func lose(a, b *Node) string {
	return fmt.Sprintf("add rule bridge cuts forward iifname %s oifname %s ether type != arp drop", a.Name, b.Name)
}

// lostWay finds such a rule in what nft lists.
var lostWay = regexp.MustCompile(`iifname "(\w+)" oifname "(\w+)"`)

// cuts are the ways on which packets are lost, as "db1 to db2".
func (c *Cluster) cuts(ctx context.Context) ([]string, error) {
	if !c.setup.Hosts {
		return nil, nil
	}
	rules, err := c.nft(ctx, "list chain bridge cuts forward")
	var ways []string
	for _, m := range lostWay.FindAllSubmatch(rules, -1) {
		ways = append(ways, fmt.Sprintf("%s to %s", m[1], m[2]))
	}
	slices.Sort(ways)
	return slices.Compact(ways), err
}

// Cut cuts the network between two nodes of a lab with hosts, until Mend; cuts
// add up.
func (c *Cluster) Cut(ctx context.Context, a, b *Node) error {
	return c.filter(ctx, lose(a, b), lose(b, a))
}

// CutOneWay loses what a sends to b; what b sends still arrives.
func (c *Cluster) CutOneWay(ctx context.Context, a, b *Node) error { return c.filter(ctx, lose(a, b)) }

// CutOff cuts a node from all others.
func (c *Cluster) CutOff(ctx context.Context, a *Node) error {
	var rules []string
	for _, b := range c.others(a) {
		rules = append(rules, lose(a, b), lose(b, a))
	}
	return c.filter(ctx, rules...)
}

// Mend ends all cuts.
func (c *Cluster) Mend(ctx context.Context) error {
	return c.filter(ctx, "flush chain bridge cuts forward")
}
