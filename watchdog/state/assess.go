package state

import (
	"slices"
	"time"
)

// Looks is all that is known of this node at one pass.
type Looks struct {
	Own Observation
	// Last is the last look before at which the server answered, maybe of an earlier process.
	Last  Observation
	View  View
	Group Group
	// Doubts are the conditions that were found in its data, though it may replicate without an
	// error: by healing/rows/schemadiff, healing/rows/scan and healing/topology/historyloss.
	Doubts []Condition
	// Duties are the conditions that healing/topology/role tells.
	Duties []Condition
	// LeftClosed is the id of a rebuild that failed and left the server closed to clients.
	LeftClosed string
	// Empty is why a server that does not answer has no data: NoData or WipedFirst; else it has no id.
	Empty Condition
	// First is Starting while the first start of a container is under way; else it has no id.
	First Condition
	// Booted is when this machine was started, or the container that it is; zero: not known.
	Booted time.Time
	Limits
}

// Limits are what this node's own sidecar measures it by.
type Limits struct {
	// Fresh is how old a report may be and still count.
	Fresh time.Duration
	// MaxLag is how far a healthy replica may be behind; a configured delay
	// is added to it. Zero or less: lag is not judged.
	MaxLag time.Duration
	// Stable is how long both threads must have run for a fault to be over
	// where nothing is applied that would prove it sooner.
	Stable time.Duration
	// Errors are the cures that an operator has set for error numbers.
	Errors map[int]Rung
	// Follows says that a node which was left behind follows the primary by itself, after FollowsAfter.
	Follows      bool
	FollowsAfter time.Duration
}

// Group is what the group has on record, as far as it says what this node is.
type Group struct {
	Quorum  bool
	Primary *PrimaryRecord
	Former  []string // the ids of all servers that were the primary before
	// CameHome says that this node was the primary before, though its server has got another id
	// since: it has when it was rebuilt to follow the next one.
	CameHome bool
	// HalfRewound says that its last rebuild took back what only it had, and did not come to its
	// end: its server follows nobody since, maybe by another id.
	HalfRewound bool
}

// Memory is what Assess must know of the past. The zero Memory is that of a server never seen
// before.
type Memory struct {
	replication faultMemory
	was         []Condition // of the last pass
	run         run
	promotion   promotion
	stranded    stranded
	ackWait     ackWait
	catchingUp  bool // from a healed rebuild until the replica is in time
}

// MemoryOf is what is left of an earlier process, which saw its server last so.
func MemoryOf(seen Observation) (m Memory) {
	if src := seen.Source(); src != nil {
		m.replication.behind.before = src.Lag.Behind
	}
	m.promotion = promotion{closed: seen.Reachable && !seen.Writable(), below: seen.Attached}
	return m
}

// Rebuilt notes that the server has a new copy, of which the old fault is not.
func (m *Memory) Rebuilt() { m.replication, m.was, m.catchingUp = faultMemory{}, nil, true }

// Closed notes that the server, as it was seen, has been closed to writers: it may be promoted
// again before the next look.
func (m *Memory) Closed(obs Observation) { m.promotion = promotion{closed: true, below: obs.Attached} }

// Assess says what this node is. It is pure: keep the Memory that it returns, and hand it in with
// the next looks.
func Assess(was Memory, in Looks, now time.Time) (State, Memory) {
	m := was
	m.run = m.run.next(&in.Last, &in.Own, in.Booted)
	m.promotion.follow(in.View, in.Group.Former, &in.Own, in.Fresh)
	m.stranded = m.stranded.next(&in)

	role := RoleOf(in.View, in.View.Self, in.Fresh)
	seen, left := in.Own.leading(role.Role)
	if left != nil {
		m.replication.fault = Stamp{}
	}
	s := m.replication.assess(&seen, primaryFacts(in.View, role), in.Limits, now)
	s.Role, s.sourced = role.Role, len(seen.Sources) > 0
	if left != nil {
		s = s.With(Condition{ID: SourceLeft, Source: left.Address()}.at(&in.Own))
	}
	s = s.With(in.found(s.Role)...).With(m.station(&in, s.Role, now)...)
	s = s.With(in.writableReplica(s)...)
	m.ackWait = m.ackWait.next(&in.Own, now)
	s = s.With(m.ackWait.conditions(&in.Own, s.Role, now)...)

	if m.catchingUp = m.catchingUp && !s.InTime(); m.catchingUp && (s.Replicates() || s.class() == ClassUnknown) {
		s = s.With(Condition{ID: CatchingUp})
	}
	for i, c := range s.Conditions {
		if c.Since.IsZero() {
			s.Conditions[i].Since = m.began(c, now)
		}
	}
	m.was = s.Conditions
	if station := (State{Conditions: was.was}).Find(between); !in.Own.Reachable && station.ID != "" {
		m.was = append(slices.Clip(m.was), station) // a look that fails does not begin the wait to follow anew
	}
	return m.replication.turn(s, &in), m
}

// found are the conditions that the sidecar has found beside the server. A primary cannot differ
// from itself: of its doubts only those count that would stop a replica.
func (in *Looks) found(role Role) (is []Condition) {
	for _, d := range in.Doubts {
		if role != RolePrimary || d.ID.isFault() {
			is = append(is, d)
		}
	}
	for _, d := range in.Duties {
		if d.ID == Fenced && in.Own.Writable() { // the fence has not taken effect yet, or is over
			continue
		}
		if in.Own.Reachable || !d.Is(explains) {
			is = append(is, d)
		}
	}
	switch {
	case in.Own.Reachable && in.Own.OfflineMode && in.LeftClosed != "":
		is = append(is, Condition{ID: LeftClosed, Object: in.LeftClosed})
	case !in.Own.Reachable && in.Empty.ID != "":
		is = append(is, in.Empty)
	case in.First.ID != "" && (!in.Own.Reachable || !in.Own.Writable() && len(in.Own.Sources) == 0):
		is = append(is, in.First)
	}
	return is
}

// began is since when the node has been in a condition. To be left behind by one primary is one,
// whatever its source does meanwhile.
func (m *Memory) began(c Condition, now time.Time) Stamp {
	behind := func(c Condition) bool { return c.Is(between) && c.ID.Cures() != nil }
	if i := slices.IndexFunc(m.was, func(o Condition) bool { return o.Node == c.Node && (o.ID == c.ID || behind(o) && behind(c)) }); i >= 0 {
		return m.was[i].Since
	}
	return StampOf(now)
}
