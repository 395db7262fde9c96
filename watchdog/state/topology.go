package state

import (
	"slices"
	"strings"
	"time"
)

// This file detects servers that are out of place in the replication topology. In case of doubt it reports no
// condition, so that resilver takes no action.

// topologyConditions returns a condition if this node is neither the recorded primary nor a proper replica of it.
// Examples are a former primary that is still writable, and a replica that needs repointing. It returns at most one
// condition, and none without a quorum.
func (m *Memory) topologyConditions(in *Inputs, role Role, now time.Time) []Condition {
	v := in.View
	obs := &in.Current
	if !obs.Reachable || obs.GroupMember || !in.Cluster.Quorum {
		return nil
	}

	var c Condition
	if obs.Writable() {
		c = v.writableFormerPrimary(in.Cluster, obs, m.promotion.isSuperseded(in.Cluster), in.MaxReportAge)
	} else {
		c = v.repointCondition(in.Cluster, obs, m.stranded, now.Sub(m.replication.faultSince.Time), in.MaxReportAge)
	}
	if c.ID == "" {
		c = v.outsideTopology(obs, in.MaxReportAge)
	}
	if c.ID == "" && obs.Writable() && role != RolePrimary && v.Primary != nil {
		c = Condition{ID: v.classifyPromotion(v.Nodes[v.Self], in.MaxReportAge), Node: v.Primary.Node}
	}

	if c.ID == "" {
		return nil
	}
	return []Condition{c}
}

// writableReplica returns [WritableReplica] if this server has a source and accepts writes, although another node is
// the recorded primary. It returns nil for a server that is about to be recorded as the primary, and for a former
// primary, which has its own condition.
func (in *Inputs) writableReplica(s State) []Condition {
	primary := in.View.Primary
	if primary == nil || primary.Node == in.View.Self || primary.ChangeInProgress() {
		return nil
	}

	obs := &in.Current
	if !obs.Writable() || len(obs.Sources) == 0 || obs.GroupMember {
		return nil
	}
	if s.Has(ExternallyPromoted) || s.Is(NeedsReadOnly) {
		return nil
	}
	return []Condition{Condition{ID: WritableReplica, Node: primary.Node}.withDialect(obs)}
}

// outsideTopology returns a condition if the primary is available, but this server does not replicate from it. That may
// be on purpose. The condition is [Unattached] if the server has no source, and [OtherSource] if its replication chain
// ends at another node. Otherwise the result's ID is empty.
func (v View) outsideTopology(obs *Observation, maxAge time.Duration) Condition {
	if !v.PrimaryAvailable(maxAge) || v.Primary.Node == v.Self {
		return Condition{}
	}

	c := Condition{Node: v.Primary.Node}
	src := obs.Source()
	if src == nil {
		hasData := obs.Executed != "" // an empty server needs its first clone instead
		if len(obs.Sources) == 0 && !obs.Writable() && hasData {
			c.ID = Unattached
		}
		return c
	}

	if v.Primary.RoleChange != nil && src.UUID == v.Primary.ServerUUID {
		return Condition{} // already repointed; the node's report is one observation behind
	}
	if root, known := v.chainRoot(v.Nodes[v.Self]); known && !v.Primary.Matches(root) {
		c.ID = OtherSource
		c.Source = root.Node
	}
	return c
}

// markStrandedReceiver names the primary in the conditions about a stopped I/O thread, if that thread would receive from
// a former primary that has not rejoined. Such a source may have transactions that the primary lacks, so the hint must
// not be to start the thread.
func (in *Inputs) markStrandedReceiver(conditions []Condition) {
	v, src := in.View, in.Current.Source()
	if src == nil || v.Primary == nil || v.Primary.Node == v.Self || src.UUID == v.Primary.ServerUUID {
		return
	}
	origin := src.UUID
	if root, known := v.chainRoot(v.Nodes[v.Self]); known {
		origin = root.ServerUUID
	}
	if origin == v.Primary.ServerUUID || !slices.Contains(in.Cluster.FormerPrimaries, origin) {
		return
	}

	for i, c := range conditions {
		if c.isStoppedReceiver() {
			conditions[i].Node = v.Primary.Node
		}
	}
}

// isStoppedReceiver reports whether c says that the I/O thread is stopped without an error.
func (c Condition) isStoppedReceiver() bool { return c.ID == ReceiverStopped || c.ID == ThreadsStopped }

// hintStrandedReceiver replaces the advice to start the I/O thread; see [Inputs.markStrandedReceiver].
const hintStrandedReceiver = hintRejoin + "; do not start the I/O thread, because it would receive from a former primary, which may have errant transactions"

// chainRoot returns the top of n's replication chain, or false if the chain is circular or leaves the
// cluster.
func (v View) chainRoot(n NodeView) (NodeView, bool) {
	for range v.Nodes {
		next, ok := sourceOf(v, n)
		if !ok || v.isRoot(next) {
			return next, ok
		}
		n = next
	}
	return NodeView{}, false
}

// writableFormerPrimary returns [RestartedWritable] or [SupersededWritable] if this writable server must be set
// read-only, and otherwise the zero Condition. That applies to a former primary, and to a server that was writable
// when an operator accepted another node as the primary.
//
// The recorded primary must be up and writable. It need not have replicas, which may be down or still point here. A
// server that an SQL statement made writable counts as being promoted, and is left alone. That no longer applies if
// another server has become the primary since that statement. The parameter isSuperseded says so.
func (v View) writableFormerPrimary(cluster ClusterRecord, obs *Observation, isSuperseded bool, maxAge time.Duration) Condition {
	beingPromoted := obs.MadeWritable && !isSuperseded
	if beingPromoted || !wasReplaced(v, cluster, obs) || len(obs.Sources) > 1 {
		return Condition{}
	}

	// A server that has rejoined starts writable if its option file is still that of a primary. One that
	// replicates from outside the primary's chain is left alone.
	if src := obs.Source(); src != nil && src.UUID != cluster.Primary.ServerUUID {
		if root, known := v.chainRoot(v.Nodes[v.Self]); !known || !cluster.Primary.Matches(root) {
			return Condition{}
		}
	}

	primary := v.Nodes[cluster.Primary.Node]
	if primary.ServerUUID != cluster.Primary.ServerUUID || !v.isWritableRoot(primary, maxAge) {
		return Condition{}
	}

	if obs.MadeWritable {
		return Condition{ID: SupersededWritable, Node: primary.Node}.withDialect(obs)
	}
	return Condition{ID: RestartedWritable, Node: primary.Node}.withDialect(obs)
}

// wasReplaced reports whether this node's server is a former primary, and another node is now the recorded primary.
// cluster.Rejoined identifies a former primary whose server UUID has changed in a rebuild.
func wasReplaced(v View, cluster ClusterRecord, obs *Observation) bool {
	primary := cluster.Primary
	if primary == nil || primary.Node == v.Self {
		return false
	}
	if primary.ServerUUID == "" || obs.ServerUUID == "" || primary.ServerUUID == obs.ServerUUID {
		return false
	}
	return slices.Contains(cluster.FormerPrimaries, obs.ServerUUID) || cluster.Rejoined
}

// repointCondition returns the condition that says why this read-only server should be repointed to the primary. The ID
// is empty if it should not be repointed. A working replication chain is presumably intended, so it is left alone. So
// is replication that an operator has stopped. strandedAt.source is set if the replica was left behind on a former
// primary when the primary changed. It is the name of that node.
func (v View) repointCondition(cluster ClusterRecord, obs *Observation, strandedAt stranded, faultAge, maxAge time.Duration) Condition {
	if len(obs.Sources) > 1 || !v.PrimaryAvailable(maxAge) {
		return Condition{}
	}
	if v.Primary.Node == v.Self || v.Primary.ServerUUID == obs.ServerUUID {
		return Condition{}
	}

	src := obs.Source()
	if src == nil {
		if slices.Contains(cluster.FormerPrimaries, obs.ServerUUID) || cluster.RewindUnfinished {
			return Condition{ID: FormerPrimary, Node: v.Primary.Node}
		}
		if obs.SourceLost {
			return Condition{ID: SourceMetadataLost, Node: v.Primary.Node}
		}
		return Condition{}
	}

	c := v.sourceCondition(cluster, src, strandedAt, maxAge)
	if c.ID != Detached && !obs.NeverStarted() && src.StoppedByOperator(faultAge) {
		return Condition{}
	}
	return c
}

// sourceCondition returns the condition that says why this replica must be repointed: its source src will send it
// nothing more. The ID is empty if the source is usable, or may merely be unreachable from here. strandedAt.source is
// set if the replica was left behind on a former primary when the primary changed. It is the name of that node.
func (v View) sourceCondition(cluster ClusterRecord, src *SourceStatus, strandedAt stranded, maxAge time.Duration) Condition {
	source, isMember := sourceOf(v, v.Nodes[v.Self])
	receiving := src.Receiver.Running == ThreadRunning
	wasPrimary := slices.Contains(cluster.FormerPrimaries, src.UUID)

	c := Condition{Node: v.Primary.Node, Source: source.Node}
	switch {
	case src.detached():
		c.ID = Detached
	case !src.AutoPosition: // repointing needs GTID auto-positioning
	case !isMember:
		if wasPrimary && !receiving {
			c.ID = SourceRemoved
			c.Source = src.Address()
		}
	case v.Primary.Matches(source):
		if !receiving && threadFault(source.Flavor, receiver, &src.Receiver).ID == AheadOfSource {
			c.ID = AheadOfPrimary
		}
	case !receiving && source.isDown(maxAge):
		c.ID = Orphaned
	case wasPrimary && source.readOnlyWithoutSource(maxAge), source.Node == strandedAt.source:
		c.ID = SourceDemoted
	}
	return c
}

// isDown reports whether the node says that mysqld is down, or has dropped out of gossip.
func (n *NodeView) isDown(maxAge time.Duration) bool {
	if n.Fresh(maxAge) {
		return n.ReportedState().Is(Dead)
	}
	return !n.Alive
}

// classifyPromotion returns [ExternallyPromoted] if n was promoted from outside resilver and should replace the
// recorded primary, and [SecondWriter] if it was promoted but should not. It returns "" if n was not promoted, or is
// the recorded primary.
func (v View) classifyPromotion(n NodeView, maxAge time.Duration) ID {
	if v.Primary.Matches(n) || !v.promoted(n, maxAge) {
		return ""
	}
	if v.replacesPrimary(n, maxAge) {
		return ExternallyPromoted
	}
	return SecondWriter
}

// replacesPrimary reports whether the node n, which was promoted from outside resilver, should become the recorded
// primary. The rule depends on the situation:
//   - The recorded primary is available: all replicas must have moved to n, or n must have been promoted while the
//     primary was restarting.
//   - The primary is unavailable, and n has a replica: n replaces it.
//   - The primary is unavailable, and n has no replica: n must not have been made writable long before the primary
//     failed. In addition, either n is the only reachable server, or the primary has been down for takeoverDelay and
//     has no working replica.
func (v View) replacesPrimary(n NodeView, maxAge time.Duration) bool {
	primary := v.Nodes[v.Primary.Node]
	hasReplicas := len(v.liveReplicas(n, maxAge)) > 0

	if v.PrimaryAvailable(maxAge) {
		if hasReplicas && len(v.liveReplicas(primary, maxAge)) == 0 {
			return true
		}

		// Replicas may have reconnected to the restarted primary before the sidecars learned of n's promotion. A
		// record newer than the restart means that an operator has confirmed the primary since.
		restartedAt := v.Member(v.Self).Time.Add(-primary.ago(primary.UptimeSeconds))
		return n.Channels == 0 && n.promotedDuringDowntimeOf(primary) && !v.Primary.Since.After(restartedAt)
	}

	if hasReplicas {
		return true
	}

	// A node made writable well before the primary failed may lack everything written in between.
	downtime := v.downtime(primary, maxAge)
	if n.WritableSeconds > 0 && n.ago(n.WritableSeconds) > downtime+takeoverDelay {
		return false
	}
	if v.isOnlyReachable(n, maxAge) {
		return true
	}
	return n.Channels == 0 && downtime >= takeoverDelay && !v.hasWorkingReplica(primary, maxAge)
}

// detached reports whether a failover tool has detached the replica. orchestrator does so by prefixing the
// source's host name with "//".
func (s *SourceStatus) detached() bool { return strings.HasPrefix(s.Host, "//") }
