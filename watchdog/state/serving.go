package state

import (
	"cmp"
	"maps"
	"time"
)

// Serving is what is known of this node when a load balancer asks whether to send
// clients to it. Its answers are in words of our own: who asks may be anybody, and a
// server's message may hold data.
type Serving struct {
	Node        string
	Now         time.Time
	MaxAge      time.Duration // how old Observation may be
	MaxLag      time.Duration // verify.max_lag
	Observation Observation   // see Loop.Serving
	State       State
	OwnRole     RoleVerdict
	View        View
}

// Refreshed completes it by what has come about since the last pass; trouble is why the server has not
// answered since the look that it goes by.
func (s Serving) Refreshed(trouble ProbeFailure, progress *Progress) Serving {
	s.OwnRole = roleForWriters(s.View, s.Node, s.MaxAge, s.Observation.Writable())
	s.State.Role = s.OwnRole.Role
	s.State = s.State.WithProgress(progress)
	if s.State.Role == RolePrimary && !s.Observation.Writable() {
		s.State = s.State.With(Condition{ID: ReadOnly})
	}
	if trouble == FailureFull {
		s.State = s.State.With(Condition{ID: ConnectionsExhausted})
	}
	// With any other trouble it does answer, if not what it was asked.
	if s.Observation.Reachable && s.age() > s.MaxAge && (trouble == FailureNone || trouble == FailureHung) {
		s.State = s.State.With(Condition{ID: ObservationStale, Span: SecondsOf(s.age())})
	}
	return s
}

// roleForWriters is RoleOf for who wants to write, and this node is as writable as it was
// last seen. Where others are replicas that can be written to by mistake, writes still
// belong to the primary: without this, one read_only that is off would end them all.
func roleForWriters(v View, node string, fresh time.Duration, writable bool) RoleVerdict {
	nodes := maps.Clone(v.Nodes)
	for name, n := range nodes {
		n.Writable = name == node && writable || name != node && n.Writable && (v.Primary != nil || !v.isLeaf(n))
		nodes[name] = n
	}
	v.Nodes = nodes
	return RoleOf(v, node, fresh)
}

// isLeaf says that n is a mere replica, writable or not: it replicates from a node of the
// cluster, and nobody from it. Its threads were not stopped, by which everybody begins
// who makes another node the primary.
func (v View) isLeaf(n NodeView) bool {
	_, follows := sourceOf(v, n)
	return follows && !n.BothStopped && len(followersOf(v, n)) == 0
}

// WhyNotPrimary says why writes should not be sent here; empty: they may.
func (s *Serving) WhyNotPrimary() string {
	if no := s.State.WhyNot(Write); no != "" || s.State.Role == RolePrimary {
		return no
	}
	return "not the primary: " + s.OwnRole.Why
}

// WhyNotReplica says why reads should not be sent here, if they may be as old as
// limit; empty: they may.
func (s *Serving) WhyNotReplica(limit time.Duration) string {
	if no := s.State.WhyNot(Read); no != "" {
		return no
	}
	switch lag := s.Lag(); {
	case s.State.Role == RolePrimary || len(s.Observation.Sources) == 0:
		return "not a replica"
	case !lag.Known:
		return "its replication lag is unknown"
	case lag.Behind > limit:
		return Condition{ID: Lagging, Lag: SecondsOf(lag.Behind), Limit: SecondsOf(limit)}.Message()
	}
	return ""
}

// DataDefect says what is wrong with this replica's data, which would be everybody's if it became
// the primary; empty: nothing that is known.
func (s *Serving) DataDefect() string {
	if c := s.State.DataDefect(); c.ID != "" {
		return s.State.MessageFor(c)
	}
	return ""
}

// receiver is the fault of the receiver, as long as it has lasted.
func (s *Serving) receiver() Condition {
	return s.State.first(func(c Condition) bool { return c.Thread == receiver && c.ID != Stalled })
}

// Lag is how old what a client reads here may be. While the source is away, all
// replicas lose it at once: what they have received stays as good as it was then, and
// ages from then on.
func (s *Serving) Lag() Lag {
	var worst Lag
	if s.age() > s.MaxAge {
		return worst
	}
	for _, src := range s.Observation.Sources {
		lag := src.Lag
		if src.Receiver.Running != ThreadRunning {
			if !lag.Known { // what waits to be applied counts, too, and MariaDB does not tell it then
				lag = Lag{Behind: src.Delay, Known: true}
			}
			if since := cmp.Or(s.receiver().Since, s.State.Since); !since.IsZero() {
				lag.Behind = max(lag.Behind, s.Now.Sub(since.Time))
			}
		}
		if !lag.Known {
			return lag
		}
		worst = Lag{Behind: max(worst.Behind, lag.Behind), Known: true}
	}
	return worst
}

func (s *Serving) age() time.Duration { return s.Now.Sub(s.Observation.At) }
