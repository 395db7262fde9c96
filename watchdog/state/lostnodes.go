package state

import (
	"slices"
	"strings"

	"resilver/config/quote"
)

// This file has the advice for a cluster that has lost nodes for good.

// WasRemoved reports whether an operator has removed the node. Records such as the primary's keep naming a removed
// node, so advice that takes a name from one must ask this first. members are those of the Raft cluster. A node that
// gossip still lists is about to join that again, as the other survivors do after a loss of quorum.
func (v View) WasRemoved(name string, members []string) bool {
	_, inGossip := v.Members()[name]
	return len(members) > 0 && !slices.Contains(members, name) && !inGossip
}

// AdvicePredatesRemoval reports whether this node's last report explains an outage by nodes that have been removed
// since. members are those of the Raft cluster now.
func (v View) AdvicePredatesRemoval(members []string) bool {
	self := v.Member(v.Self)
	reported := self.ReportedState()
	blocked := reported.Get(FailoverBlocked)
	return blocked.ID != "" && blocked.N != len(members) || reported.Has(Fenced)
}

// NoQuorumHint says how to regain the quorum of the given Raft members.
func (v View) NoQuorumHint(members []string) string {
	return "start the unreachable sidecars, or restore the network; " + v.removeLostHint(members)
}

// removeLostHint says how to continue without the unreachable majority of the given Raft members.
func (v View) removeLostHint(members []string) string {
	// Gossip notices a failure later than Raft. A command that lists too few nodes would be refused.
	lost := slices.DeleteFunc(slices.Clone(members), func(name string) bool { return name == v.Self || v.Member(name).Alive })
	if len(lost) == 0 || 2*len(lost) < len(members) {
		return "if most nodes are lost for good, run `resilver node remove NODE... --majority-lost` on a surviving node"
	}

	slices.Sort(lost)
	return "only if " + strings.Join(lost, ", ") + " will never return, run `resilver node remove " + quote.Shell(lost...) + " --majority-lost` on " + v.Self
}

// AddServersHint is the fix for a cluster that has a single server left.
const AddServersHint = "add a server with `resilver setup --cluster NAME --add NODE=ADDRESS --ssh --provision` (docs/nodes.md)"

// ManualPromotionHint says how to replace a removed primary that had no lease, and so cannot be failed over.
func (v View) ManualPromotionHint() string {
	servers := v.Names()
	if len(servers) != 1 {
		return "promote the replica that has received the most transactions manually (docs/failover.md), then " + acceptHint("NODE") + " on it"
	}

	n := v.Nodes[servers[0]]
	if n.Channels == 0 {
		return "run `SET GLOBAL read_only=OFF` on " + n.Node
	}
	return "wait until " + n.Node + " has applied its relay log, then run `" + detachSQL(n) + "; SET GLOBAL read_only=OFF` on " + n.Node
}
