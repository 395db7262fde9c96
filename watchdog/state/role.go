package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// RoleVerdict is a node's role, with the primary that it relates to.
type RoleVerdict struct {
	Role    Role
	Primary string // node name; empty if unknown
	Why     string // one line with the evidence for the role, or what is missing
}

// unknownRole returns the verdict that a node's role cannot be determined, with the explanation for operators.
func unknownRole(why string) RoleVerdict { return RoleVerdict{Role: RoleUnknown, Why: why} }

// primaryRole returns the verdict that the node is the primary, with the explanation for operators.
func primaryRole(node, why string) RoleVerdict {
	return RoleVerdict{Role: RolePrimary, Primary: node, Why: why}
}

// replicaRole returns the verdict that a node is a replica of the named primary, with the explanation for operators.
func replicaRole(primary, why string) RoleVerdict {
	return RoleVerdict{Role: RoleReplica, Primary: primary, Why: why}
}

// RoleOf determines a node's role from the reports and the recorded primary. Only the reports of that node
// and the primary must be fresh. Any doubt gives [RoleUnknown], such as two writable nodes before a primary
// is recorded, a source outside the cluster, or an unreachable primary.
//
// To find the primary from a node that temporarily has no role, as during its rebuild, use [View.WritablePrimaries].
func RoleOf(v View, node string, maxAge time.Duration) RoleVerdict {
	n, ok := v.Nodes[node]
	if !ok || !n.Fresh(maxAge) {
		return unknownRole(fmt.Sprintf("no recent status from %s", node))
	}
	if v.Primary != nil {
		return v.roleByRecord(n, maxAge)
	}

	writable := v.NamesWhere(func(_ string, n NodeView) bool { return n.Fresh(maxAge) && n.Writable })
	if len(writable) > 1 {
		return unknownRole("several nodes are writable: " + strings.Join(writable, ", "))
	}

	replicas := configuredReplicas(v, n)
	switch {
	case v.isRoot(n) && len(replicas) > 0:
		return primaryRole(node, "it is the source of "+strings.Join(replicas, ", "))
	case n.Writable && len(replicas) > 0:
		return primaryRole(node, "writable, and the source of "+strings.Join(replicas, ", "))
	case n.Writable && v.isRoot(n):
		return primaryRole(node, "writable, with no source")
	case v.isRoot(n):
		return unknownRole("read-only, with no source")
	}
	return roleByChain(v, n, maxAge)
}

// roleByRecord determines n's role once a primary is recorded. A writable server that does not replicate is
// never a replica, whatever the record says.
func (v View) roleByRecord(n NodeView, maxAge time.Duration) RoleVerdict {
	replicas := configuredReplicas(v, n)
	switch {
	case v.Primary.Matches(n) && (n.Channels == 0 || n.Writable):
		return primaryRole(n.Node, "the recorded primary since "+v.Primary.Since.String())
	case n.Channels == 0 && n.Writable:
		return unknownRole("it is writable and has no source, but the primary is " + v.Primary.Node)
	case n.Channels == 0 && len(replicas) > 0:
		return unknownRole(fmt.Sprintf("it is the source of %s, but the primary is %s", strings.Join(replicas, ", "), v.Primary.Node))
	case n.Channels == 0:
		return unknownRole("read-only, with no source")
	case n.Writable && n.BothStopped:
		return unknownRole("it is writable and not replicating, but the primary is " + v.Primary.Node)
	}

	verdict := roleByChain(v, n, maxAge)
	if verdict.Role == RoleReplica && !v.Primary.Matches(v.Nodes[verdict.Primary]) {
		return unknownRole(fmt.Sprintf("it replicates from %s, but the primary is %s", verdict.Primary, v.Primary.Node))
	}
	return verdict
}

// roleByChain walks up n's replication chain. n is a replica if the chain ends at another node that is
// reachable and writable by a fresh report.
func roleByChain(v View, n NodeView, maxAge time.Duration) RoleVerdict {
	current := n
	for range v.Nodes {
		next, ok := sourceOf(v, current)
		if !ok {
			return unknownRole(fmt.Sprintf("%s's source %s is not a node of this cluster", current.Node, current.SourceAddress) + detachHint(current))
		}
		if next.Node == n.Node {
			return unknownRole("its replication chain is circular" + detachHint(current))
		}
		if !v.isRoot(next) {
			current = next
			continue
		}
		switch {
		case !next.Fresh(maxAge):
			return unknownRole(fmt.Sprintf("no recent status from %s, the top of its replication chain; is its sidecar down?", next.Node))
		case !next.Reachable:
			return unknownRole(fmt.Sprintf("mysqld on %s, the top of its replication chain, is not responding", next.Node))
		case !next.Writable:
			return unknownRole(fmt.Sprintf("%s, the top of its replication chain, is not writable", next.Node))
		}
		return replicaRole(next.Node, fmt.Sprintf("replicates from %s, which is up and writable", next.Node))
	}
	return unknownRole("its replication chain contains a loop")
}

// sourceOf finds the cluster node that n replicates from.
func sourceOf(v View, n NodeView) (NodeView, bool) {
	for _, name := range v.Names() {
		if other := v.Nodes[name]; other.Node != n.Node && v.replicatesFrom(n, other) {
			return other, true
		}
	}
	return NodeView{}, false
}

// SourceName returns the node name of a node's source, its address if it is outside the cluster, or "" if
// there is no source.
func SourceName(v View, node string) string {
	n := v.Nodes[node]
	if v.isRoot(n) {
		return ""
	}
	if source, ok := sourceOf(v, n); ok {
		return source.Node
	}
	return n.SourceAddress
}

// replicatesFrom reports whether source is n's configured source, unless that channel is only left over from before n's
// promotion.
func (v View) replicatesFrom(n, source NodeView) bool {
	return pointsTo(n, source) && !v.isPrimaryWithLeftover(n) && !isLeftoverSource(n, source)
}

// pointsTo reports whether source is n's configured source. It matches by server UUID once n has connected,
// and otherwise by address.
func pointsTo(n, source NodeView) bool {
	if n.Channels == 0 || !source.HasReport {
		return false
	}

	if n.SourceUUID != "" && source.ServerUUID != "" {
		if n.SourceUUID == source.ServerUUID {
			return true
		}
		// A mismatch is inconclusive on MariaDB: server_id can change at run time, and replicas learn of that only
		// when they reconnect.
		if source.Flavor != mariadb {
			return false
		}
	}
	return n.SourceAddress != "" && n.SourceAddress == source.SQLAddress
}

// ReplicasOf returns the nodes whose last report names node as their source.
func ReplicasOf(v View, node string) []string { return configuredReplicas(v, v.Nodes[node]) }

// configuredReplicas returns the nodes configured to replicate from n. Stale reports count, because any
// evidence that n is a source matters.
func configuredReplicas(v View, n NodeView) []string {
	return v.NamesWhere(func(_ string, other NodeView) bool {
		return other.Node != n.Node && other.HasReport && v.replicatesFrom(other, n)
	})
}

// NamesWhere returns the sorted names of the nodes that match.
func (v View) NamesWhere(match func(name string, n NodeView) bool) []string {
	return slices.DeleteFunc(v.Names(), func(name string) bool { return !match(name, v.Nodes[name]) })
}

// Names returns the sorted names of all nodes.
func (v View) Names() []string { return slices.Sorted(maps.Keys(v.Nodes)) }

// A source lists a replica's dump thread for up to a minute after the replica has disconnected. The next two
// functions therefore trust the replica's own status.

// ConnectedToOtherThan reports whether the replica is connected to a source other than the server with this UUID.
func (o *Observation) ConnectedToOtherThan(uuid string) bool {
	src := o.Source()
	connected := o.Reachable && src != nil && src.Receiver.Running == ThreadRunning
	return connected && uuid != "" && src.UUID != "" && src.UUID != uuid
}

// ConnectedReplicas returns the names of the replicas that the observed server lists as connected. It leaves out those
// whose fresh reports show that they have since been repointed or promoted.
func ConnectedReplicas(v View, obs Observation, maxAge time.Duration) (out []string) {
	for _, uuid := range obs.Attached {
		name := nodeByUUID(v, uuid)
		n := v.Nodes[name]
		elsewhere := n.Channels == 1 && !n.BothStopped && n.SourceUUID != "" && n.SourceUUID != obs.ServerUUID
		promoted := n.Channels == 0 && v.Primary.Matches(n)
		left := n.Fresh(maxAge) && n.Reachable && obs.ServerUUID != "" && (elsewhere || promoted)
		if !left && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// RoleForRejoin returns this node's role for deciding whether it may be repointed to the recorded primary. The
// parameter verdict is its role according to [RoleOf]. Unlike RoleOf, it treats a read-only node as a replica even
// before the node replicates from the primary. The primary must be available for that.
func (v View) RoleForRejoin(verdict RoleVerdict, maxAge time.Duration) RoleVerdict {
	n := v.Nodes[v.Self]
	switch {
	case verdict.Role == RolePrimary:
		return verdict
	case v.Primary == nil:
		return unknownRole("the cluster has not agreed on a primary yet: " + verdict.Why)
	case !n.Fresh(maxAge) || !n.Reachable:
		return unknownRole("no recent status of its mysqld")
	case v.Primary.Matches(n):
		return primaryRole(n.Node, "the recorded primary since "+v.Primary.Since.String())
	case n.Writable:
		return unknownRole("it is writable, but the primary is " + v.Primary.Node)
	case !v.PrimaryAvailable(maxAge) && !v.RestoredPrimaryWaits(maxAge):
		return unknownRole(fmt.Sprintf("the primary %s is unreachable or read-only", v.Primary.Node))
	}
	return replicaRole(v.Primary.Node, fmt.Sprintf("it should replicate from %s, the recorded primary since %s", v.Primary.Node, v.Primary.Since))
}

// nodeByUUID returns the name of the node whose server has this UUID. If there is none, it returns a phrase that can
// stand for a name in messages.
func nodeByUUID(v View, uuid string) string {
	for _, name := range v.Names() {
		if v.Nodes[name].ServerUUID == uuid {
			return name
		}
	}
	return "a server with uuid " + uuid
}
