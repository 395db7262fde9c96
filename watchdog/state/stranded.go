package state

import (
	"slices"
	"time"
)

// stranded remembers that this replica still pointed at a former primary which had not rejoined yet.
// Once that node rejoins, the two look like a chain that an operator has set up, and such a chain
// is left alone. Without this memory, a replica that was down or slow to start would stay in it.
type stranded struct {
	source string // the former primary's node; empty: the replica is not stranded
}

// next returns s updated with the current gossip reports. s.source is set if this replica was left behind on a former
// primary when the primary changed, and names that node. It is set while the former primary is read-only and has no
// source, or a role change could not repoint the replica. It is kept until the replica has another source or none, even if the former primary rejoins. That also works
// while this node's mysqld is down, because the node's report keeps the last known source.
func (s stranded) next(in *Inputs) stranded {
	v := in.View
	self := v.Nodes[v.Self]
	source, known := sourceOf(v, self)
	wasPrimary := slices.Contains(in.Cluster.FormerPrimaries, source.ServerUUID)

	switch {
	case !in.AutoRepoint, self.Channels == 0:
		return stranded{}
	case !known:
		return s
	case v.Primary.Matches(source):
		return stranded{}
	case in.LeftBehind, wasPrimary && v.PrimaryAvailable(in.MaxReportAge) && source.readOnlyWithoutSource(in.MaxReportAge):
		return stranded{source: source.Node}
	case source.Node != s.source:
		return stranded{}
	}
	return s
}

// readOnlyWithoutSource reports whether a fresh report shows the node's mysqld as reachable, read-only and without a
// replication channel.
func (n *NodeView) readOnlyWithoutSource(maxAge time.Duration) bool {
	return n.Fresh(maxAge) && n.Reachable && n.Channels == 0 && !n.Writable
}
