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

// next returns s updated with the current gossip reports. s names this replica's source if that is a former primary
// from which the replica was never repointed. The name is noted while the former primary has not rejoined, and is kept
// until the replica has another source or none. That also works while this node's mysqld is down, because the node's
// report keeps the last known source.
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
	case wasPrimary && v.PrimaryAvailable(in.MaxReportAge) && source.readOnlyWithoutSource(in.MaxReportAge):
		return stranded{source: source.Node}
	case source.Node != s.source:
		return stranded{}
	}
	return s
}

func (n *NodeView) readOnlyWithoutSource(maxAge time.Duration) bool {
	return n.Fresh(maxAge) && n.Reachable && n.Channels == 0 && !n.Writable
}
