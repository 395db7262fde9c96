package policy

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/state"
)

// ProvisionFacts holds the facts for turning an empty server into a replica.
type ProvisionFacts struct {
	// UserObjects lists everything on the server that neither its initialization nor `resilver grants` created.
	UserObjects CheckResult
}

// checkProvision requires that the local server is empty and that the primary is known. It applies only to `rebuild
// --provision`, which turns an empty server into a replica by cloning. No other kind of rebuild runs on a server that
// is not a replica. The check replaces those of the node's role and fault, because an empty server has neither. It
// cannot be overridden, and anything unknown blocks the rebuild.
func (e *evaluator) checkProvision() {
	if !e.in.provisions() || e.in.Facts == nil {
		return
	}

	const id = "provision"
	reason, known := e.provisionBlocker(e.in.Facts)
	if !known {
		e.unknown(id, reason)
		return
	}

	value := "empty; the primary is " + e.localRole.Primary
	if reason != "" {
		value = "refused"
	}

	e.require(id, reason == "", value, reason)
}

// provisionBlocker returns why `rebuild --provision` may not turn the local server into a replica by cloning, or "" if
// it may. The server must be empty and unused. known is false if the answer could not be determined.
func (e *evaluator) provisionBlocker(facts *Facts) (reason string, known bool) {
	switch {
	case !e.in.Manual || e.in.WipeFirst:
		return "--provision requires a manual rebuild and cannot be combined with --wipe-first", true
	case e.in.Wiped != nil:
		return e.in.Wiped.Condition().Message() + "; run `resilver rebuild` on " + e.node() + " without --provision", true
	case facts.Down != nil || !facts.Self.Reachable:
		return "resilver cannot query mysqld to check that it is empty", true
	case len(facts.Self.Sources) > 0:
		return e.node() + " replicates from " + facts.Self.Sources[0].Address() + "; rebuild a replica without --provision", true
	case len(facts.Self.Attached) > 0:
		return "other servers replicate from " + e.node() + ": " + strings.Join(facts.Self.Attached, ", "), true
	case e.localRole.Primary == "":
		return e.localRole.Why, false
	}

	return firstProblem(
		namedCheck{"the server is not empty", facts.Provision.UserObjects},
		namedCheck{"errant transactions (if they are not needed, run RESET BINARY LOGS AND GTIDS on " + e.node() + ", or RESET MASTER on MySQL 8.0 and MariaDB)", facts.Errant})
}

// primaryForProvisioning returns the node that an empty local server may replicate from, or why there is none.
// Provisioning turns an empty server into a replica by cloning.
//
// [state.RoleOf] would take an empty writable server for a second primary and report all roles as unknown, so the
// other nodes are evaluated without the local one. Any sign that the local server is in use, by UUID or by address,
// blocks provisioning, however old the report is.
func primaryForProvisioning(view state.View, p Policy) (primary, reason string) {
	self, ok := view.Nodes[view.Self]
	if !ok || !self.Fresh(p.MaxReportAge) {
		return "", "no recent status report from " + view.Self
	}

	if self.Channels > 0 {
		return "", view.Self + " reports a replication source, " + self.SourceAddress
	}

	others := state.View{Nodes: map[string]state.NodeView{}}
	for _, name := range view.Names() {
		node := view.Nodes[name]
		sourceByUUID := node.SourceUUID != "" && node.SourceUUID == self.ServerUUID
		sourceByAddress := node.SourceAddress != "" && node.SourceAddress == self.SQLAddress

		switch {
		case name == view.Self:
			continue
		case node.HasReport && node.ServerUUID != "" && node.ServerUUID == self.ServerUUID:
			return "", fmt.Sprintf("%s has the same server_uuid, %s; give each server a unique one (on MariaDB a unique server_id, also in the option file)", name, node.ServerUUID)
		case node.HasReport && node.Channels > 0 && (sourceByUUID || sourceByAddress):
			return "", name + " is configured to replicate from " + view.Self
		}
		others.Nodes[name] = node
	}

	return solePrimary(others, p)
}

// solePrimary returns the only writable primary in the view, or why there is none.
func solePrimary(view state.View, p Policy) (primary, reason string) {
	var primaries, rejected []string
	for _, name := range view.Names() {
		if role := state.RoleOf(view, name, p.MaxReportAge); role.Role == state.RolePrimary {
			primaries = append(primaries, name)
		} else {
			rejected = append(rejected, name+": "+role.Why)
		}
	}

	if len(primaries) != 1 {
		return "", fmt.Sprintf("found %d primaries among the other nodes, expected one (%s)",
			len(primaries), textOrNone(strings.Join(append(primaries, rejected...), " | ")))
	}

	node := view.Nodes[primaries[0]]
	switch {
	case !node.Reachable || !node.Writable || node.Channels > 0:
		return "", node.Node + " has replicas, but is not writable or is itself a replica"
	case !primaryIsCertain(view, node, p):
		return "", fmt.Sprintf("%s has no known replicas, so another node may be the primary", node.Node)
	}

	return node.Node, ""
}

// primaryIsCertain reports whether the other nodes confirm that the given node is the primary. They do if a live node
// replicates from it. They also do if all nodes are alive and none has a source, as in a new cluster.
func primaryIsCertain(view state.View, primary state.NodeView, p Policy) bool {
	alive := func(name string) bool {
		node := view.Nodes[name]
		return node.Fresh(p.MaxReportAge)
	}
	if slices.ContainsFunc(state.ReplicasOf(view, primary.Node), alive) {
		return true
	}
	return !slices.ContainsFunc(view.Names(), func(name string) bool {
		return !alive(name) || view.Nodes[name].Channels > 0
	})
}
