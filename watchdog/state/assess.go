package state

import (
	"slices"
	"time"
)

// Inputs is all that is known of this node at one pass.
type Inputs struct {
	Current Observation
	// LastReachable is the last look before at which the server answered, maybe of an earlier process.
	LastReachable Observation
	View          View
	Cluster       ClusterRecord
	// DataConditions are the conditions that were found in its data, though it may replicate without an
	// error: by healing/rows/schemadiff, healing/rows/scan and healing/topology/historyloss.
	DataConditions []Condition
	// RoleConditions are the conditions that healing/topology/role tells.
	RoleConditions []Condition
	// LeftOfflineBy is the id of a rebuild that failed and left the server closed to clients.
	LeftOfflineBy string
	// Empty is why a server that does not answer has no data: NoData or WipedFirst; else it has no id.
	Empty Condition
	// FirstStart is Starting while the first start of a container is under way; else it has no id.
	FirstStart Condition
	// BootedAt is when this machine was started, or the container that it is; zero: not known.
	BootedAt time.Time
	Limits
}

// Limits are what this node's own sidecar measures it by.
type Limits struct {
	// MaxReportAge is how old a report may be and still count.
	MaxReportAge time.Duration
	// MaxLag is how far a healthy replica may be behind; a configured delay
	// is added to it. Zero or less: lag is not judged.
	MaxLag time.Duration
	// StableAfter is how long both threads must have run for a fault to be over
	// where nothing is applied that would prove it sooner.
	StableAfter time.Duration
	// ErrorRemedies are the cures that an operator has set for error numbers.
	ErrorRemedies map[int]Remedy
	// AutoRepoint says that a node which was left behind follows the primary by itself, after RepointAfter.
	AutoRepoint  bool
	RepointAfter time.Duration
}

// ClusterRecord is what the group has on record, as far as it says what this node is.
type ClusterRecord struct {
	Quorum          bool
	Primary         *PrimaryRecord
	FormerPrimaries []string // the ids of all servers that were the primary before
	// Rejoined says that this node was the primary before, though its server has got another id
	// since: it has when it was rebuilt to follow the next one.
	Rejoined bool
	// RewindUnfinished says that its last rebuild took back what only it had, and did not come to its
	// end: its server follows nobody since, maybe by another id.
	RewindUnfinished bool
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

// RestoreMemory is what is left of an earlier process, which saw its server last so.
func RestoreMemory(seen Observation) (m Memory) {
	if src := seen.Source(); src != nil {
		m.replication.behind.before = src.Lag.Behind
	}
	m.promotion = promotion{closed: seen.Reachable && !seen.Writable(), below: seen.Attached}
	return m
}

// RecordRebuild notes that the server has a new copy, of which the old fault is not.
func (m *Memory) RecordRebuild() { m.replication, m.was, m.catchingUp = faultMemory{}, nil, true }

// RecordReadOnly notes that the server, as it was seen, has been closed to writers: it may be promoted
// again before the next look.
func (m *Memory) RecordReadOnly(obs Observation) {
	m.promotion = promotion{closed: true, below: obs.Attached}
}

// Assess says what this node is. It is pure: keep the Memory that it returns, and hand it in with
// the next looks.
func Assess(was Memory, in Inputs, now time.Time) (State, Memory) {
	m := was
	m.run = m.run.next(&in.LastReachable, &in.Current, in.BootedAt)
	m.promotion.follow(in.View, in.Cluster.FormerPrimaries, &in.Current, in.MaxReportAge)
	m.stranded = m.stranded.next(&in)

	role := RoleOf(in.View, in.View.Self, in.MaxReportAge)
	seen, left := in.Current.leading(role.Role)
	if left != nil {
		m.replication.fault = Stamp{}
	}
	s := m.replication.assess(&seen, primaryFacts(in.View, role), in.Limits, now)
	s.Role, s.sourced = role.Role, len(seen.Sources) > 0
	if left != nil {
		s = s.With(Condition{ID: LeftoverSource, Source: left.Address()}.at(&in.Current))
	}
	s = s.With(in.found(s.Role)...).With(m.station(&in, s.Role, now)...)
	s = s.With(in.writableReplica(s)...)
	m.ackWait = m.ackWait.next(&in.Current, now)
	s = s.With(m.ackWait.conditions(&in.Current, s.Role, now)...)

	if m.catchingUp = m.catchingUp && !s.CaughtUp(); m.catchingUp && (s.Replicates() || s.class() == ClassUnknown) {
		s = s.With(Condition{ID: CatchingUp})
	}
	for i, c := range s.Conditions {
		if c.Since.IsZero() {
			s.Conditions[i].Since = m.began(c, now)
		}
	}
	m.was = s.Conditions
	if station := (State{Conditions: was.was}).Find(between); !in.Current.Reachable && station.ID != "" {
		m.was = append(slices.Clip(m.was), station) // a look that fails does not begin the wait to follow anew
	}
	return m.replication.turn(s, &in), m
}

// found are the conditions that the sidecar has found beside the server. A primary cannot differ
// from itself: of its doubts only those count that would stop a replica.
func (in *Inputs) found(role Role) (is []Condition) {
	for _, d := range in.DataConditions {
		if role != RolePrimary || d.ID.isFault() {
			is = append(is, d)
		}
	}
	for _, d := range in.RoleConditions {
		if d.ID == Fenced && in.Current.Writable() { // the fence has not taken effect yet, or is over
			continue
		}
		if in.Current.Reachable || !d.Is(explains) {
			is = append(is, d)
		}
	}
	switch {
	case in.Current.Reachable && in.Current.OfflineMode && in.LeftOfflineBy != "":
		is = append(is, Condition{ID: LeftOffline, Object: in.LeftOfflineBy})
	case !in.Current.Reachable && in.Empty.ID != "":
		is = append(is, in.Empty)
	case in.FirstStart.ID != "" && (!in.Current.Reachable || !in.Current.Writable() && len(in.Current.Sources) == 0):
		is = append(is, in.FirstStart)
	}
	return is
}

// began is since when the node has been in a condition. To be left behind by one primary is one,
// whatever its source does meanwhile.
func (m *Memory) began(c Condition, now time.Time) Stamp {
	behind := func(c Condition) bool { return c.Is(between) && c.ID.Remedies() != nil }
	if i := slices.IndexFunc(m.was, func(o Condition) bool { return o.Node == c.Node && (o.ID == c.ID || behind(o) && behind(c)) }); i >= 0 {
		return m.was[i].Since
	}
	return StampOf(now)
}
