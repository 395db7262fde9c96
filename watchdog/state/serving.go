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
	Fresh       time.Duration // how old Observation may be
	MaxLag      time.Duration // verify.max_lag
	Observation Observation   // see Loop.Serving
	State       State
	OwnRole     RoleVerdict
	View        View
}

// Asked completes it by what has come about since the last pass; trouble is why the server has not
// answered since the look that it goes by.
func (s Serving) Asked(trouble Trouble, progress *Progress) Serving {
	s.OwnRole = roleForWriters(s.View, s.Node, s.Fresh, s.Observation.Writable())
	s.State.Role = s.OwnRole.Role
	s.State = s.State.During(progress)
	if s.State.Role == RolePrimary && !s.Observation.Writable() {
		s.State = s.State.With(Condition{ID: ReadOnly})
	}
	if trouble == TroubleFull {
		s.State = s.State.With(Condition{ID: Crowded})
	}
	// With any other trouble it does answer, if not what it was asked.
	if s.Observation.Reachable && s.age() > s.Fresh && (trouble == TroubleNone || trouble == TroubleHung) {
		s.State = s.State.With(Condition{ID: LookOutdated, Span: SecondsOf(s.age())})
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
	return follows && !n.Halted && len(followersOf(v, n)) == 0
}

// NotPrimary says why writes should not be sent here; empty: they may.
func (s *Serving) NotPrimary() string {
	if no := s.State.WhyNot(Write); no != "" || s.State.Role == RolePrimary {
		return no
	}
	return "not the primary: " + s.OwnRole.Why
}

// NotReplica says why reads should not be sent here, if they may be as old as
// limit; empty: they may.
func (s *Serving) NotReplica(limit time.Duration) string {
	if no := s.State.WhyNot(Read); no != "" {
		return no
	}
	switch lag := s.Lag(); {
	case s.State.Role == RolePrimary || len(s.Observation.Sources) == 0:
		return "not a replica"
	case !lag.Known:
		return "its replication lag is unknown"
	case lag.Behind > limit:
		return Condition{ID: Behind, Lag: SecondsOf(lag.Behind), Limit: SecondsOf(limit)}.Words()
	}
	return ""
}

// Flaw says what is wrong with this replica's data, which would be everybody's if it became
// the primary; empty: nothing that is known.
func (s *Serving) Flaw() string {
	if c := s.State.Flaw(); c.ID != "" {
		return s.State.Says(c)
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
	if s.age() > s.Fresh {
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
