package policy

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/state"
)

// ProvisionFacts are the facts for a rebuild that makes a replica of an empty node.
type ProvisionFacts struct {
	// UserObjects is all on this server that neither its initialisation nor
	// `resilver grants` made.
	UserObjects CheckResult
}

// checkProvision guards the one kind of rebuild whose server is no replica. It
// replaces the guards of role and fault, which an empty server has neither of.
// It cannot be overridden, and what is not known fails it.
func (g *evaluator) checkProvision() {
	if !g.in.Provision || g.in.Facts == nil {
		return
	}
	const id = "provision"
	why, known := g.provisionBlocker(g.in.Facts)
	if !known {
		g.unknown(id, why)
		return
	}
	value := "empty; the primary is " + g.localRole.Primary
	if why != "" {
		value = "refused"
	}
	g.require(id, why == "", value, why)
}

// provisionBlocker is why this node may not be made a replica, empty where it may;
// known is false where that could not be found out.
func (g *evaluator) provisionBlocker(f *Facts) (why string, known bool) {
	switch {
	case !g.in.Manual || g.in.Drill || g.in.Rollback || g.in.WipeFirst:
		return "--provision requires a manual rebuild and cannot be combined with --wipe-first", true
	case g.in.Wiped != nil:
		return g.in.Wiped.Condition().Message() + "; run `resilver rebuild` on " + g.node() + " without --provision", true
	case f.Down != nil || !f.Self.Reachable:
		return "mysqld is not responding, so resilver cannot check that it is empty", true
	case len(f.Self.Sources) > 0:
		return g.node() + " replicates from " + f.Self.Sources[0].Address() + "; rebuild a replica without --provision", true
	case len(f.Self.Attached) > 0:
		return "other servers replicate from " + g.node() + ": " + strings.Join(f.Self.Attached, ", "), true
	case g.localRole.Primary == "":
		return g.localRole.Why, false
	}
	return firstProblem(
		namedCheck{"the server is not empty", f.Provision.UserObjects},
		namedCheck{"errant transactions (if they are not needed, run RESET BINARY LOGS AND GTIDS on " + g.node() + ", or RESET MASTER on MySQL 8.0 and MariaDB)", f.Errant})
}

// primaryForProvisioning is the one node that an empty one may follow, or why there is
// none. RoleOf would take an empty writable server for a second primary, and so
// all roles for unknown; the others are therefore judged without this node. Any
// sign that this node is in use counts, by server or by address, in reports
// however old.
func primaryForProvisioning(v state.View, p Policy) (primary, why string) {
	self, ok := v.Nodes[v.Self]
	if !ok || !self.Fresh(p.MaxReportAge) {
		return "", "no recent status report from " + v.Self
	}
	if self.Channels > 0 {
		return "", v.Self + " reports a replication source, " + self.SourceAddress
	}
	rest := state.View{Nodes: map[string]state.NodeView{}}
	for _, name := range v.Names() {
		n := v.Nodes[name]
		switch {
		case name == v.Self:
			continue
		case n.HasReport && n.ServerUUID != "" && n.ServerUUID == self.ServerUUID:
			return "", fmt.Sprintf("%s has the same server_uuid, %s; give each server a unique one (on MariaDB a unique server_id, also in the option file)", name, n.ServerUUID)
		case n.HasReport && n.Channels > 0 && (n.SourceUUID != "" && n.SourceUUID == self.ServerUUID || n.SourceAddress != "" && n.SourceAddress == self.SQLAddress):
			return "", name + " is configured to replicate from " + v.Self
		}
		rest.Nodes[name] = n
	}
	return solePrimary(rest, p)
}

// solePrimary is the one node that is the writable primary of all these.
func solePrimary(rest state.View, p Policy) (primary, why string) {
	var found, doubts []string
	for _, name := range rest.Names() {
		if s := state.RoleOf(rest, name, p.MaxReportAge); s.Role == state.RolePrimary {
			found = append(found, name)
		} else {
			doubts = append(doubts, name+": "+s.Why)
		}
	}
	if len(found) != 1 {
		return "", fmt.Sprintf("found %d primaries among the other nodes, expected one (%s)", len(found), textOrNone(strings.Join(append(found, doubts...), " | ")))
	}
	n := rest.Nodes[found[0]]
	switch {
	case !n.Reachable || !n.Writable || n.Channels > 0:
		return "", n.Node + " has replicas, but is not writable or is itself a replica"
	case !primaryIsCertain(rest, n, p):
		return "", fmt.Sprintf("%s has no known replicas, so another node may be the primary", n.Node)
	}
	return n.Node, ""
}

// primaryIsCertain says that the primary is certain: a live node follows it, or all
// nodes are alive and none follows another (a new cluster).
func primaryIsCertain(rest state.View, primary state.NodeView, p Policy) bool {
	present := func(name string) bool { n := rest.Nodes[name]; return n.Fresh(p.MaxReportAge) }
	if slices.ContainsFunc(state.ReplicasOf(rest, primary.Node), present) {
		return true
	}
	return !slices.ContainsFunc(rest.Names(), func(name string) bool {
		return !present(name) || rest.Nodes[name].Channels > 0
	})
}
