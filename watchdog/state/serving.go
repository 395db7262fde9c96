package state

import (
	"cmp"
	"maps"
	"time"
)

// Serving holds the data for answering a load balancer's health check. The answers never quote mysqld,
// because callers are unauthenticated and error messages may contain row data.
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

// Refreshed brings s up to date for a load balancer's health check, and returns the result. It sets the node's current
// role, and adds the conditions of any running rebuild. It also adds a condition if the primary is read-only, if mysqld
// has no free connection, or if the probe in s.Observation is too old. failure says why later probes have failed, and
// is FailureNone if none has.
func (s Serving) Refreshed(failure ProbeFailure, progress *Progress) Serving {
	s.OwnRole = roleForWriters(s.View, s.Node, s.MaxAge, s.Observation.Writable())
	s.State.Role = s.OwnRole.Role
	s.State = s.State.WithProgress(progress)

	if s.State.Role == RolePrimary && !s.Observation.Writable() {
		s.State = s.State.With(Condition{ID: ReadOnly})
	}
	if failure == FailureFull {
		s.State = s.State.With(Condition{ID: ConnectionsExhausted})
	}

	// The old probe is stale only if later probes hang or have not finished. Any other failure is a response, if only
	// an error.
	noResponse := failure == FailureNone || failure == FailureHung
	if s.Observation.Reachable && s.age() > s.MaxAge && noResponse {
		s.State = s.State.With(Condition{ID: ObservationStale, Span: SecondsOf(s.age())})
	}
	return s
}

// roleForWriters returns the node's role for deciding where load balancers send writes. probedWritable comes from the
// node's last probe, and replaces the Writable field of its report. Unlike [RoleOf], it ignores replicas that are
// writable by mistake, so that read_only=OFF on one replica does not stop all writes.
func roleForWriters(v View, node string, maxAge time.Duration, probedWritable bool) RoleVerdict {
	nodes := maps.Clone(v.Nodes)
	for name, n := range nodes {
		switch {
		case name == node:
			n.Writable = probedWritable
		case n.Writable && v.Primary == nil && v.isLeaf(n):
			n.Writable = false
		}
		nodes[name] = n
	}

	v.Nodes = nodes
	return RoleOf(v, node, maxAge)
}

// isLeaf reports whether n, writable or not, replicates from a cluster node and has no replicas. It is false if both of
// n's threads are stopped: every promotion starts by stopping them, so n may be becoming the primary.
func (v View) isLeaf(n NodeView) bool {
	_, hasSource := sourceOf(v, n)
	return hasSource && !n.BothStopped && len(configuredReplicas(v, n)) == 0
}

// WhyNotPrimary returns why the node should not receive writes, or "" if it may.
func (s *Serving) WhyNotPrimary() string {
	if s.OwnRole.Role == RoleArbiter {
		return s.OwnRole.Why
	}
	if reason := s.State.WhyNot(Write); reason != "" || s.State.Role == RolePrimary {
		return reason
	}
	return "not the primary: " + s.OwnRole.Why
}

// IsWritablePrimary answers whether this node is the writable primary, for a caller that cuts off all clients when the
// answer is No. It returns NotKnown if the health check fails although the server may still be the writable primary.
// That includes a server that appears dead, because it may only have lost its Unix socket.
func (s *Serving) IsWritablePrimary() Eligibility {
	record := s.View.Primary
	switch {
	case record != nil && record.Node != s.Node:
		return No
	case s.WhyNotPrimary() == "":
		return Yes
	case s.Observation.Reachable && !s.Observation.Writable(), s.State.Has(Removed):
		return No
	case record == nil && s.OwnRole.Role == RoleReplica:
		return No
	}
	return NotKnown
}

// WhyNotReplica returns why the node should not receive reads that tolerate lag up to limit, or "" if it may.
func (s *Serving) WhyNotReplica(limit time.Duration) string {
	if s.OwnRole.Role == RoleArbiter {
		return s.OwnRole.Why
	}
	if reason := s.State.WhyNot(Read); reason != "" {
		return reason
	}

	lag := s.Lag()
	switch {
	case s.State.Role == RolePrimary || len(s.Observation.Sources) == 0:
		return "not a replica"
	case !lag.Known:
		return "its replication lag is unknown"
	case lag.Behind > limit:
		return Condition{ID: Lagging, Lag: SecondsOf(lag.Behind), Limit: SecondsOf(limit)}.Message()
	}
	return ""
}

// DataDefect describes a known data problem that promoting this replica would spread to the cluster, or returns "".
func (s *Serving) DataDefect() string {
	if c := s.State.DataDefect(); c.ID != "" {
		return s.State.MessageFor(c)
	}
	return ""
}

// receiverFault returns the I/O thread's fault, including its start time, or the zero Condition. [Stalled] does not
// count, because the thread is still running then.
func (s *Serving) receiverFault() Condition {
	return s.State.first(func(c Condition) bool { return c.Thread == receiver && c.ID != Stalled })
}

// Lag returns how stale a read from this node may be. While the I/O thread is not running, the lag is at least the time
// since it disconnected. It is not reported as unknown then, because a failed source disconnects all replicas at once.
// It is unknown if the last probe is too old.
func (s *Serving) Lag() Lag {
	var worst Lag
	if s.age() > s.MaxAge {
		return worst
	}

	for _, src := range s.Observation.Sources {
		lag := src.Lag
		if src.Receiver.Running != ThreadRunning {
			// Keep the server's own estimate, which covers unapplied relay logs. MariaDB gives no estimate here.
			if !lag.Known {
				lag = Lag{Behind: src.Delay, Known: true}
			}
			if since := cmp.Or(s.receiverFault().Since, s.State.Since); !since.IsZero() {
				lag.Behind = max(lag.Behind, s.Now.Sub(since.Time))
			}
		}
		if !lag.Known {
			return lag
		}
		worst = Lag{Behind: max(worst.Behind, lag.Behind, s.State.behindPrimary), Known: true}
	}
	return worst
}

// age returns how long ago the probe in s.Observation was made.
func (s *Serving) age() time.Duration { return s.Now.Sub(s.Observation.At) }
