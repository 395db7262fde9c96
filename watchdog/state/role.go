package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// RoleVerdict is the role of a node with the primary that it was judged by.
type RoleVerdict struct {
	Role    Role
	Primary string // the primary's node name; empty where it is not known
	Why     string // in one line: what the role rests on, or what is missing
}

// RoleOf judges a node's role from the reports, and from what the group has agreed on.
// Only this node's report and the primary's must be fresh. Two writable nodes before the
// group knows its primary, a source outside the cluster, a silent primary: everything
// that leaves a doubt is RoleUnknown.
//
// Who asks for the primary beside a node that has no role for the moment, as in the middle of
// its own rebuild, takes View.WritablePrimaries.
func RoleOf(v View, node string, fresh time.Duration) RoleVerdict {
	n, ok := v.Nodes[node]
	if !ok || !n.Fresh(fresh) {
		return RoleVerdict{RoleUnknown, "", fmt.Sprintf("no recent status from %s", node)}
	}
	if v.Primary != nil {
		return v.roleByRecord(n, fresh)
	}
	if w := v.NamesWhere(func(_ string, n NodeView) bool { return n.Fresh(fresh) && n.Writable }); len(w) > 1 {
		return RoleVerdict{RoleUnknown, "", "several nodes are writable: " + strings.Join(w, ", ")}
	}
	followers := followersOf(v, n)
	switch {
	case v.heads(n) && len(followers) > 0:
		return RoleVerdict{RolePrimary, node, "it is the source of " + strings.Join(followers, ", ")}
	case n.Writable && len(followers) > 0:
		return RoleVerdict{RolePrimary, node, "writable, and the source of " + strings.Join(followers, ", ")}
	case n.Writable && v.heads(n):
		return RoleVerdict{RolePrimary, node, "writable, with no source"}
	case v.heads(n):
		return RoleVerdict{RoleUnknown, "", "read-only, with no source"}
	}
	return sourceChain(v, n, fresh)
}

// roleByRecord is a node's role where the group knows which server is the primary. A server
// that accepts writes and follows nobody is never a replica, whatever the group says.
func (v View) roleByRecord(n NodeView, fresh time.Duration) RoleVerdict {
	followers := followersOf(v, n)
	switch {
	case v.Primary.Matches(n) && (n.Channels == 0 || n.Writable):
		return RoleVerdict{RolePrimary, n.Node, "the recorded primary since " + v.Primary.Since.String()}
	case n.Channels == 0 && n.Writable:
		return RoleVerdict{RoleUnknown, "", "it is writable and has no source, but the primary is " + v.Primary.Node}
	case n.Channels == 0 && len(followers) > 0:
		return RoleVerdict{RoleUnknown, "", fmt.Sprintf("it is the source of %s, but the primary is %s", strings.Join(followers, ", "), v.Primary.Node)}
	case n.Channels == 0:
		return RoleVerdict{RoleUnknown, "", "read-only, with no source"}
	case n.Writable && n.BothStopped:
		return RoleVerdict{RoleUnknown, "", "it is writable and not replicating, but the primary is " + v.Primary.Node}
	}
	s := sourceChain(v, n, fresh)
	if s.Role == RoleReplica && !v.Primary.Matches(v.Nodes[s.Primary]) {
		return RoleVerdict{RoleUnknown, "", fmt.Sprintf("it replicates from %s, but the primary is %s", s.Primary, v.Primary.Node)}
	}
	return s
}

// sourceChain follows n's source to the end, which must be one other node
// that is alive, fresh and writable.
func sourceChain(v View, n NodeView, fresh time.Duration) RoleVerdict {
	at := n
	for range v.Nodes {
		next, ok := sourceOf(v, at)
		if !ok {
			return RoleVerdict{RoleUnknown, "", fmt.Sprintf("%s's source %s is not a node of this cluster", at.Node, at.SourceAddress) + ifPrimary(at)}
		}
		if next.Node == n.Node {
			return RoleVerdict{RoleUnknown, "", "its replication chain is circular" + ifPrimary(at)}
		}
		if !v.heads(next) {
			at = next
			continue
		}
		switch {
		case !next.Fresh(fresh):
			return RoleVerdict{RoleUnknown, "", fmt.Sprintf("no recent status from %s, the top of its replication chain; is its sidecar down?", next.Node)}
		case !next.Reachable:
			return RoleVerdict{RoleUnknown, "", fmt.Sprintf("mysqld on %s, the top of its replication chain, is not responding", next.Node)}
		case !next.Writable:
			return RoleVerdict{RoleUnknown, "", fmt.Sprintf("%s, the top of its replication chain, is not writable", next.Node)}
		}
		return RoleVerdict{RoleReplica, next.Node, fmt.Sprintf("replicates from %s, which is up and writable", next.Node)}
	}
	return RoleVerdict{RoleUnknown, "", "its replication chain contains a loop"}
}

// sourceOf finds the node that n replicates from: by server_uuid once it has
// been connected, else by the address it dials.
func sourceOf(v View, n NodeView) (NodeView, bool) {
	for _, name := range v.Names() {
		if other := v.Nodes[name]; other.Node != n.Node && v.follows(n, other) {
			return other, true
		}
	}
	return NodeView{}, false
}

// SourceName is whom a node replicates from: a node, or the address of one that is
// none of this cluster; empty for a node that follows nobody.
func SourceName(v View, node string) string {
	n := v.Nodes[node]
	if v.heads(n) {
		return ""
	}
	if source, ok := sourceOf(v, n); ok {
		return source.Node
	}
	return n.SourceAddress
}

func (v View) follows(n, source NodeView) bool {
	return pointsTo(n, source) && !v.headed(n) && !leftOver(n, source)
}

// pointsTo says that n's one source is configured to be that node.
func pointsTo(n, source NodeView) bool {
	if n.Channels == 0 || !source.HasReport {
		return false
	}
	if n.SourceUUID != "" && source.ServerUUID != "" && (n.SourceUUID == source.ServerUUID || source.Flavor != mariadb) {
		return n.SourceUUID == source.ServerUUID
	} // MariaDB's server_id can be changed while it runs; its replicas hear of that when they connect anew
	return n.SourceAddress != "" && n.SourceAddress == source.SQLAddress
}

// ReplicasOf names the nodes that are configured to replicate from this one, as
// far as any of them was heard.
func ReplicasOf(v View, node string) []string { return followersOf(v, v.Nodes[node]) }

// followersOf names the nodes that are configured to replicate from n,
// however old their reports are: an old sign of being a source still counts.
func followersOf(v View, n NodeView) []string {
	return v.NamesWhere(func(_ string, other NodeView) bool {
		return other.Node != n.Node && other.HasReport && v.follows(other, n)
	})
}

// NamesWhere names the nodes of which is holds, in order.
func (v View) NamesWhere(is func(name string, n NodeView) bool) []string {
	return slices.DeleteFunc(v.Names(), func(name string) bool { return !is(name, v.Nodes[name]) })
}

// Names are those of all nodes, in order.
func (v View) Names() []string { return slices.Sorted(maps.Keys(v.Nodes)) }

// A server lists a replica's dump thread for up to a minute after that one has left it, so
// that the replica's own word counts.

// ConnectedToOtherThan says that a replica is connected to another source than the server of that id.
func (o *Observation) ConnectedToOtherThan(uuid string) bool {
	src := o.Source()
	return o.Reachable && uuid != "" && src != nil && src.UUID != "" && src.UUID != uuid && src.Receiver.Running == ThreadRunning
}

// ConnectedReplicas names who replicates from the server that was looked at, by its own list,
// and by fresh reports of those who have left it.
func ConnectedReplicas(v View, obs Observation, fresh time.Duration) (out []string) {
	for _, uuid := range obs.Attached {
		name := nodeByUUID(v, uuid)
		n := v.Nodes[name]
		elsewhere := n.Channels == 1 && !n.BothStopped && n.SourceUUID != "" && n.SourceUUID != obs.ServerUUID
		promoted := n.Channels == 0 && v.Primary.Matches(n)
		left := n.Fresh(fresh) && n.Reachable && obs.ServerUUID != "" && (elsewhere || promoted)
		if !left && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// RoleForRejoin is the role of a node that is to follow the primary on record.
func (v View) RoleForRejoin(s RoleVerdict, fresh time.Duration) RoleVerdict {
	n := v.Nodes[v.Self]
	switch {
	case s.Role == RolePrimary:
		return s
	case v.Primary == nil:
		return RoleVerdict{RoleUnknown, "", "the cluster has not agreed on a primary yet: " + s.Why}
	case !n.Fresh(fresh) || !n.Reachable:
		return RoleVerdict{RoleUnknown, "", "no recent status of its mysqld"}
	case v.Primary.Matches(n):
		return RoleVerdict{RolePrimary, n.Node, "the recorded primary since " + v.Primary.Since.String()}
	case n.Writable:
		return RoleVerdict{RoleUnknown, "", "it is writable, but the primary is " + v.Primary.Node}
	case !v.PrimaryAvailable(fresh):
		return RoleVerdict{RoleUnknown, "", fmt.Sprintf("the primary %s is unreachable or read-only", v.Primary.Node)}
	}
	return RoleVerdict{RoleReplica, v.Primary.Node, fmt.Sprintf("it should replicate from %s, the recorded primary since %s", v.Primary.Node, v.Primary.Since)}
}

func nodeByUUID(v View, uuid string) string {
	for _, name := range v.Names() {
		if v.Nodes[name].ServerUUID == uuid {
			return name
		}
	}
	return "a server with uuid " + uuid
}
