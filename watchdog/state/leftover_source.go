package state

import (
	"fmt"

	"resilver/config/quote"
)

// A failover by hand often leaves the old source configured on the new primary.
// Its replicas then seem to stand in a circle, or below a server that is gone.

// leftOver says that n is the primary, and its source is configured from before it
// became that: its own threads are stopped, and the server that it names is
// read-only and follows it. Where that one's threads are stopped too, either may be
// the primary, unless a rebuild has stopped them.
func leftOver(n, source NodeView) bool {
	follows := !source.BothStopped || source.Progress != nil && !source.Progress.IsDrill()
	return n.Writable && n.BothStopped && n.Channels == 1 && source.Reachable && !source.Writable && follows && pointsTo(n, source) && pointsTo(source, n)
}

// headed says that n is the primary by what the group has agreed on, and only has a
// source left from before.
func (v View) headed(n NodeView) bool { return v.Primary.Matches(n) && n.Writable && n.BothStopped }

// heads says that n replicates from nothing.
func (v View) heads(n NodeView) bool {
	if n.Channels == 0 || v.headed(n) {
		return true
	}
	for _, other := range v.Nodes {
		if other.Node != n.Node && leftOver(n, other) {
			return true
		}
	}
	return false
}

// ifPrimary names the statement that ends the doubt about a writable node that has
// a source.
func ifPrimary(n NodeView) string {
	if !n.Writable {
		return ""
	}
	return fmt.Sprintf("; if %s is the primary, run on %[1]s: %s", n.Node, detach(n))
}

// detach are the statements that end a node's replication for good.
func detach(n NodeView) string {
	name := ""
	if n.Flavor == mariadb && n.Channel != "" {
		name = " " + quote.Literal(n.Channel)
	}
	return "STOP REPLICA" + name + "; RESET REPLICA" + name + " ALL"
}

// leading is the observation of the primary without a source that was left
// configured on it, and is not its fault.
func (o Observation) leading(role Role) (_ Observation, left *SourceStatus) {
	src := o.Source()
	if role != RolePrimary || src == nil || !o.Writable() || !src.BothStopped() {
		return o, nil
	}
	o.Sources = nil
	return o, src
}
