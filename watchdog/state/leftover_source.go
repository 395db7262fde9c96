package state

import (
	"fmt"

	"resilver/config/quote"
)

// A manual failover often leaves the old source configured on the new primary. The topology then looks
// circular, or seems to start at a server that no longer exists.

// isLeftoverSource reports whether n was promoted, and merely still has a replication channel to its old source. The
// parameter source is that old source. n must be writable with both threads stopped, and the old source must now be a
// read-only replica of n. If the old source's threads are stopped too, either node could be the primary. The result is
// then false, unless a rebuild stopped those threads.
func isLeftoverSource(n, source NodeView) bool {
	looksPromoted := n.Writable && n.BothStopped && n.Channels == 1
	sourceRebuilding := source.Progress.ChangesServer()
	sourceIsReplica := source.Reachable && !source.Writable && (!source.BothStopped || sourceRebuilding)
	return looksPromoted && sourceIsReplica && pointsTo(n, source) && pointsTo(source, n)
}

// isPrimaryWithLeftover reports whether n is the recorded primary, writable, with a stopped channel still
// configured.
func (v View) isPrimaryWithLeftover(n NodeView) bool {
	return v.Primary.Matches(n) && n.Writable && n.BothStopped
}

// isRoot reports whether n is at the top of a replication chain: it has no source, or only a stopped channel that is
// left over from before its promotion.
func (v View) isRoot(n NodeView) bool {
	if n.Channels == 0 || v.isPrimaryWithLeftover(n) {
		return true
	}
	for _, other := range v.Nodes {
		if other.Node != n.Node && isLeftoverSource(n, other) {
			return true
		}
	}
	return false
}

// detachHint returns a message suffix that says how to remove the source of a writable node, or "" if n is
// read-only.
func detachHint(n NodeView) string {
	if !n.Writable {
		return ""
	}
	return fmt.Sprintf("; if %s is the primary, run on %[1]s: %s", n.Node, detachSQL(n))
}

// detachSQL returns the statements that remove n's replication channel.
func detachSQL(n NodeView) string {
	name := ""
	if n.Flavor == mariadb && n.Channel != "" {
		name = " " + quote.Literal(n.Channel)
	}
	return "STOP REPLICA" + name + "; RESET REPLICA" + name + " ALL"
}

// withoutLeftoverSource returns the observation without the stopped replication channel that a writable primary still
// has from before its promotion. The stopped threads then do not count as a fault. The second result is the removed
// channel. For any other server, it returns the observation unchanged and nil.
func (o Observation) withoutLeftoverSource(role Role) (_ Observation, leftover *SourceStatus) {
	src := o.Source()
	if role != RolePrimary || src == nil || !o.Writable() || !src.BothStopped() {
		return o, nil
	}
	o.Sources = nil
	return o, src
}

// IsClusterNode reports whether a channel's source is a node of this cluster, as far as gossip knows them.
func (v View) IsClusterNode(src *SourceStatus) bool {
	_, found := sourceOf(v, NodeView{Report: Report{Channels: 1, SourceUUID: src.UUID, SourceAddress: src.Address()}})
	return found
}
