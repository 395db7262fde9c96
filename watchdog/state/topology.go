package state

import (
	"slices"
	"strings"
	"time"
)

// This file finds where a server stands that is between two roles. What is not certain is none
// of these conditions: nothing is done then.

// station finds the condition of this node's server, if it has one.
func (m *Memory) station(in *Inputs, role Role, now time.Time) []Condition {
	v, obs := in.View, &in.Current
	var c Condition
	switch {
	case !obs.Reachable, obs.GroupMember, !in.Cluster.Quorum:
		return nil
	case obs.Writable():
		c = v.open(in.Cluster, obs, m.promotion.overtaken(in.Cluster), in.MaxReportAge)
	default:
		c = v.shut(in.Cluster, obs, m.stranded, now.Sub(m.replication.fault.Time), in.MaxReportAge)
	}
	if c.ID == "" {
		c = v.astray(obs, in.MaxReportAge)
	}
	if c.ID == "" && obs.Writable() && role != RolePrimary && v.Primary != nil {
		c = Condition{ID: v.opened(v.Nodes[v.Self], in.MaxReportAge), Node: v.Primary.Node}
	}
	if c.ID == "" {
		return nil
	}
	return []Condition{c}
}

// writableReplica finds a server that has a source and accepts writes, although the record names
// another node. It leaves out a server that is about to be recorded as the primary, and a former
// primary, which has its own condition.
func (in *Inputs) writableReplica(s State) []Condition {
	r, obs := in.View.Primary, &in.Current
	if r == nil || r.Node == in.View.Self || r.ChangeInProgress() || !obs.Writable() || len(obs.Sources) == 0 || obs.GroupMember || s.Has(ExternallyPromoted) || s.Is(NeedsReadOnly) {
		return nil
	}
	return []Condition{Condition{ID: WritableReplica, Node: r.Node}.at(obs)}
}

// astray is the condition of a server that somebody may have left so on purpose.
func (v View) astray(obs *Observation, fresh time.Duration) Condition {
	if !v.PrimaryAvailable(fresh) || v.Primary.Node == v.Self {
		return Condition{}
	}
	s := Condition{Node: v.Primary.Node}
	if obs.Source() == nil {
		if len(obs.Sources) == 0 && !obs.Writable() && obs.Executed != "" { // an empty one is to be provisioned
			s.ID = Unattached
		}
	} else if v.Primary.RoleChange != nil && obs.Source().UUID == v.Primary.Server { // its report is of the look before
		return Condition{}
	} else if head, known := v.headOf(v.Nodes[v.Self]); known && !v.Primary.Matches(head) {
		s.ID, s.Source = OtherSource, head.Node
	}
	return s
}

// headOf is the node at which a replica's chain of sources ends; false where it leaves the
// cluster, or is a circle.
func (v View) headOf(n NodeView) (NodeView, bool) {
	for range v.Nodes {
		next, ok := sourceOf(v, n)
		if !ok || v.heads(next) {
			return next, ok
		}
		n = next
	}
	return NodeView{}, false
}

// open is the condition of a server that accepts writes. It is to be closed where it was the primary
// before, or stood beside the one that an operator has named, and the other is alive and writable;
// whether anybody follows that yet says nothing, as its replicas may be off, or still follow this
// one. A server that a statement has opened is being promoted, whatever it was before, unless it is
// overtaken.
func (v View) open(l ClusterRecord, obs *Observation, overtaken bool, fresh time.Duration) Condition {
	if obs.MadeWritable && !overtaken || !succeeded(v, l, obs) {
		return Condition{}
	}
	if src := obs.Source(); src != nil && src.UUID != l.Primary.Server { // else its option file is still a primary's
		if head, known := v.headOf(v.Nodes[v.Self]); !known || !l.Primary.Matches(head) {
			return Condition{}
		}
	} else if len(obs.Sources) > 1 {
		return Condition{}
	}
	primary := v.Nodes[l.Primary.Node]
	if primary.ServerUUID != l.Primary.Server || !v.leads(primary, fresh) {
		return Condition{}
	}
	if obs.MadeWritable {
		return Condition{ID: SupersededWritable, Node: primary.Node}.at(obs)
	}
	return Condition{ID: RestartedWritable, Node: primary.Node}.at(obs)
}

// succeeded says that the group holds another node for the primary, and this node's server for one
// that was it before.
func succeeded(v View, l ClusterRecord, obs *Observation) bool {
	return l.Primary != nil && l.Primary.Node != v.Self && l.Primary.Server != "" && l.Primary.Server != obs.ServerUUID &&
		obs.ServerUUID != "" && (slices.Contains(l.FormerPrimaries, obs.ServerUUID) || l.Rejoined)
}

// shut is the condition of a server that accepts no writes. A chain of replicas that works is
// somebody's plan, and replication that an operator has stopped stays so.
func (v View) shut(l ClusterRecord, obs *Observation, left stranded, lasted time.Duration, fresh time.Duration) Condition {
	if len(obs.Sources) > 1 || !v.PrimaryAvailable(fresh) || v.Primary.Node == v.Self || v.Primary.Server == obs.ServerUUID {
		return Condition{}
	}
	src := obs.Source()
	if src == nil {
		if slices.Contains(l.FormerPrimaries, obs.ServerUUID) || l.RewindUnfinished {
			return Condition{ID: FormerPrimary, Node: v.Primary.Node}
		}
		return Condition{}
	}
	s := v.below(l, src, left, fresh)
	if s.ID != Detached && !obs.NeverStarted() && src.StoppedByOperator(lasted) {
		return Condition{}
	}
	return s
}

// below is the condition of a replica by its source, from which it may get nothing more: that is
// another primary's replica, or the primary, or only out of reach where it has none.
func (v View) below(l ClusterRecord, src *SourceStatus, left stranded, fresh time.Duration) Condition {
	source, known := sourceOf(v, v.Nodes[v.Self])
	receives := src.Receiver.Running == ThreadRunning
	former := slices.Contains(l.FormerPrimaries, src.UUID)
	s := Condition{Node: v.Primary.Node, Source: source.Node}
	switch {
	case src.detached():
		s.ID = Detached
	case !src.AutoPosition:
	case !known:
		if former && !receives {
			s.ID, s.Source = SourceRemoved, src.Address()
		}
	case v.Primary.Matches(source):
		if !receives && threadFault(source.Flavor, receiver, &src.Receiver).ID == AheadOfSource {
			s.ID = AheadOfPrimary
		}
	case !receives && (!source.Fresh(fresh) && !source.Alive || source.Fresh(fresh) && source.ReportedState().Is(Dead)):
		s.ID = Orphaned
	case former && source.readOnlyWithoutSource(fresh), source.Node == left.below:
		s.ID = SourceDemoted
	}
	return s
}

// opened says of any node whether a statement has opened it, and if so whether that made it the
// next primary, by what the reports say.
func (v View) opened(n NodeView, fresh time.Duration) ID {
	if v.Primary.Matches(n) || !v.promoted(n, fresh) {
		return ""
	}
	was, followed := v.Nodes[v.Primary.Node], len(v.followersNow(n, fresh)) > 0
	gone := v.goneFor(was, fresh)
	beside := n.WritableSeconds > 0 && n.ago(n.WritableSeconds) > gone+heirAfter // it may lack all that was written since
	takes := followed || !beside && (v.alone(n, fresh) || n.Channels == 0 && gone >= heirAfter && !v.feeds(was, fresh))
	if v.PrimaryAvailable(fresh) { // its replicas may have found it again before the others heard of n
		came := v.Nodes[v.Self].Time.Add(-was.ago(was.UptimeSeconds)) // before the record, if an operator has named it since
		takes = followed && len(v.followersNow(was, fresh)) == 0 || n.Channels == 0 && n.inAbsenceOf(was) && !v.Primary.Since.After(came)
	}
	if takes {
		return ExternallyPromoted
	}
	return SecondWriter
}

// detached says that a failover tool has taken a replica off its source: orchestrator writes
// such an address.
func (s *SourceStatus) detached() bool { return strings.HasPrefix(s.Host, "//") }
