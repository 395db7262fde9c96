package watchdog

import (
	"fmt"
	"slices"
	"time"
)

// Between is what a server is between the two roles: neither the primary that the group has on
// record, nor a replica that gets what that one writes.
type Between string

// The states between two roles. All of them are in the table betweens.
const (
	Settled     Between = ""             // it is one or the other, or what it is cannot be said
	Heir        Between = "heir"         // a statement has opened it in the primary's place
	Rival       Between = "rival"        // a statement has opened it beside a primary that never stopped
	Returned    Between = "returned"     // it was the primary, and accepts writes as it is started
	Overtaken   Between = "overtaken"    // it has accepted writes since before another took its place
	Closed      Between = "closed"       // it was the primary, accepts no writes and has no source
	Detached    Between = "detached"     // a failover tool has taken it off its source
	Orphaned    Between = "orphaned"     // its source does not answer
	Forgotten   Between = "forgotten"    // its source was the primary, and is no node any more
	BelowClosed Between = "below-closed" // its source was the primary, and is closed
	Ahead       Between = "ahead"        // it has transactions that the primary lacks, and gets none
	Elsewhere   Between = "elsewhere"    // it replicates well, from another server that accepts writes
	Unattached  Between = "unattached"   // it accepts no writes, has no source, and never was the primary
)

// remedy is what is done about a server between two roles.
type remedy int

const (
	byWord  remedy = iota // nothing: an operator says which server counts
	records               // the group has it on record from now on
	closes                // it is closed to writers
	follows               // it follows the primary
)

// betweens has for each state what is done, and in words what it is: the first name is the
// primary's, the second its source's.
var betweens = map[Between]struct {
	done  remedy
	words string
}{
	Heir:        {records, ""},
	Rival:       {byWord, ""},
	Returned:    {closes, "it was the primary before %[1]s, and accepts writes since its start"},
	Overtaken:   {closes, "it accepts writes beside the primary, %[1]s"},
	Closed:      {follows, "it was the primary before %[1]s, is closed to writers, and has no source"},
	Detached:    {follows, "it was taken off its source; the primary is %[1]s"},
	Orphaned:    {follows, "it replicates from %[2]s, which does not answer; the primary is %[1]s"},
	Forgotten:   {follows, "it replicates from %[2]s, which was the primary before and is no node any more; the primary is %[1]s"},
	BelowClosed: {follows, "it replicates from %[2]s, which was the primary before and is closed; the primary is %[1]s"},
	Ahead:       {follows, "it has transactions that its source %[2]s lacks; the primary is %[1]s"},
	Elsewhere:   {byWord, "it replicates from %[2]s, but the primary is %[1]s"},
	Unattached:  {byWord, ""},
}

// Station is where this node's server stands between two roles.
type Station struct {
	Is      Between
	Primary string // the node that the group has on record
	Source  string // whom it replicates from
}

// Follows names the primary where the server is to follow it and does not; else it is empty.
func (s Station) Follows() string { return s.to(follows) }

// Closes names the primary where the server is to be closed to writers beside it.
func (s Station) Closes() string { return s.to(closes) }

func (s Station) to(r remedy) string {
	if betweens[s.Is].done != r {
		return ""
	}
	return s.Primary
}

func (s Station) words() string { return fmt.Sprintf(betweens[s.Is].words, s.Primary, s.Source) }

// Past is what this node remembers of its server, and a look does not show.
type Past struct {
	Overtaken bool          // another took its place while it accepted writes: see promotion
	Lasted    time.Duration // for how long its replication has been broken
}

// StationOf says where this node's server stands. What is not certain is Settled: nothing is
// done then.
func StationOf(v View, l LeaseState, obs Observation, past Past, fresh time.Duration) (s Station) {
	switch {
	case !obs.Reachable, obs.GroupMember, !l.Quorum:
		return Station{}
	case obs.Writable():
		s = v.open(l, &obs, past.Overtaken, fresh)
	default:
		s = v.shut(l, &obs, past.Lasted, fresh)
	}
	if s.Is == Settled {
		return v.astray(&obs, fresh)
	}
	return s
}

// astray is the station of a server that somebody may have left so on purpose.
func (v View) astray(obs *Observation, fresh time.Duration) Station {
	if !v.primaryServes(fresh) || v.Primary.Node == v.Self {
		return Station{}
	}
	s := Station{Primary: v.Primary.Node}
	if obs.Source() == nil {
		if len(obs.Sources) == 0 && !obs.Writable() && obs.Executed != "" { // an empty one is to be provisioned
			s.Is = Unattached
		}
	} else if head, known := v.headOf(v.Nodes[v.Self]); known && !v.Primary.Names(head) {
		s.Is, s.Source = Elsewhere, head.Node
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

// open is the station of a server that accepts writes. It is to be closed where it was the primary
// before, or stood beside the one that an operator has named, and the other is alive and writable;
// whether anybody follows that yet says nothing, as its replicas may be off, or still follow this
// one. A server that a statement has opened is being promoted, whatever it was before, unless it is
// overtaken.
func (v View) open(l LeaseState, obs *Observation, overtaken bool, fresh time.Duration) Station {
	if obs.Opened && !overtaken || !succeeded(v, l, obs) {
		return Station{}
	}
	if src := obs.Source(); src != nil && src.UUID != l.Primary.Server { // else its option file is still a primary's
		if head, known := v.headOf(v.Nodes[v.Self]); !known || !l.Primary.Names(head) {
			return Station{}
		}
	} else if len(obs.Sources) > 1 {
		return Station{}
	}
	primary := v.Nodes[l.Primary.Node]
	if primary.ServerUUID != l.Primary.Server || !v.leads(primary, fresh) {
		return Station{}
	}
	if obs.Opened {
		return Station{Is: Overtaken, Primary: primary.Node}
	}
	return Station{Is: Returned, Primary: primary.Node}
}

// succeeded says that the group holds another node for the primary, and this node's server for one
// that was it before.
func succeeded(v View, l LeaseState, obs *Observation) bool {
	return l.Primary != nil && l.Primary.Node != v.Self && l.Primary.Server != "" && l.Primary.Server != obs.ServerUUID &&
		obs.ServerUUID != "" && (slices.Contains(l.Former, obs.ServerUUID) || cameHome(l, v.Self))
}

// cameHome says that a node was the primary before, though its server has got another id since:
// it has when it was rebuilt to follow the next one.
func cameHome(l LeaseState, node string) bool {
	return slices.ContainsFunc(l.History, func(r Record) bool {
		return r.Node == node && r.Rebuilds() && r.Outcome == Healed && r.Cause.Reason == ReasonFormerPrimary
	})
}

// shut is the station of a server that accepts no writes. A chain of replicas that works is
// somebody's plan, and replication that an operator has stopped stays so.
func (v View) shut(l LeaseState, obs *Observation, lasted time.Duration, fresh time.Duration) Station {
	if len(obs.Sources) > 1 || !v.primaryServes(fresh) || v.Primary.Node == v.Self || v.Primary.Server == obs.ServerUUID {
		return Station{}
	}
	src := obs.Source()
	if src == nil {
		if slices.Contains(l.Former, obs.ServerUUID) || halfRewound(l, v.Self) {
			return Station{Is: Closed, Primary: v.Primary.Node}
		}
		return Station{}
	}
	s := v.below(l, src, fresh)
	if s.Is != Detached && !obs.NeverStarted() && src.StoppedByOperator(lasted) {
		return Station{}
	}
	return s
}

// below is the station of a replica by its source, from which it may get nothing more: that is
// another primary's replica, or the primary, or only out of reach where it is Settled.
func (v View) below(l LeaseState, src *SourceStatus, fresh time.Duration) Station {
	source, known := sourceOf(v, v.Nodes[v.Self])
	receives := src.Receiver.Running == ThreadRunning
	former := slices.Contains(l.Former, src.UUID)
	s := Station{Primary: v.Primary.Node, Source: source.Node}
	switch {
	case src.detached():
		s.Is = Detached
	case !src.AutoPosition:
	case !known:
		if former && !receives {
			s.Is, s.Source = Forgotten, src.Address()
		}
	case v.Primary.Names(source):
		if !receives && judgeThread(source.Flavor, receiver, &src.Receiver).reason == ReasonAhead {
			s.Is = Ahead
		}
	case !receives && (!source.Fresh(fresh) && !source.Alive || source.Fresh(fresh) && source.Class == ClassUnreachable):
		s.Is = Orphaned
	case former && source.Fresh(fresh) && source.Reachable && source.Channels == 0 && !source.Writable:
		s.Is = BelowClosed
	}
	return s
}

// halfRewound says that a node's last rebuild was one that took back what only it had, and that
// it did not come to its end: its server follows nobody since, maybe by another id.
func halfRewound(l LeaseState, node string) bool {
	i := slices.IndexFunc(l.History, func(r Record) bool { return r.Node == node && r.Rebuilds() })
	return i >= 0 && l.History[i].Method == MethodRewind && l.History[i].Outcome != Healed && l.History[i].Outcome != ""
}

// opened says of any node whether a statement has opened it, and if so whether that made it the
// next primary, by what the reports say.
func (v View) opened(n NodeView, fresh time.Duration) Between {
	if v.Primary.Names(n) || !v.promoted(n, fresh) {
		return Settled
	}
	was, followed := v.Nodes[v.Primary.Node], len(v.followersNow(n, fresh)) > 0
	gone := v.goneFor(was, fresh)
	beside := n.Open > 0 && n.ago(n.Open) > gone+heirAfter // it may lack all that was written since
	takes := followed || !beside && (v.alone(n, fresh) || n.Channels == 0 && gone >= heirAfter && !v.feeds(was, fresh))
	if v.primaryServes(fresh) { // its replicas may have found it again before the others heard of n
		came := v.Nodes[v.Self].Time.Add(-was.ago(was.Up)) // before the record, if an operator has named it since
		takes = followed && len(v.followersNow(was, fresh)) == 0 || n.Channels == 0 && n.inAbsenceOf(was) && !v.Primary.Since.After(came)
	}
	if takes {
		return Heir
	}
	return Rival
}
