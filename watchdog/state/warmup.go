package state

import "time"

// IsWarmingUp reports whether mysqld is loading its buffer pool, and has started less than timeout ago. Counting from
// the start bounds the wait across sidecar restarts, and ignores a load that an operator begins later.
func (o *Observation) IsWarmingUp(timeout time.Duration) bool {
	return o.LoadingBufferPool && timeout > 0 && o.At.Sub(o.StartedAt) < timeout
}

// warmUpConditions returns [WarmingUp] if this node is a replica that is still loading its buffer pool after a start.
// The primary never gets that condition, because nothing waits for its buffer pool.
func (in *Inputs) warmUpConditions(role Role) []Condition {
	if role != RoleReplica || !in.Current.IsWarmingUp(in.WarmUpTimeout) {
		return nil
	}
	return []Condition{{ID: WarmingUp, Limit: SecondsOf(in.WarmUpTimeout)}}
}

// WhyNoReads returns why load balancers should not send this node reads that tolerate lag up to limit, or "" if they
// may. In addition to the reasons of [Serving.WhyNotReplica], it refuses while the replica is loading its buffer pool,
// as long as a warm replica can take the reads.
func (s *Serving) WhyNoReads(limit time.Duration) string {
	if reason := s.WhyNotReplica(limit); reason != "" {
		return reason
	}
	if s.State.Has(WarmingUp) && s.hasWarmReplica(limit) {
		return s.State.MessageFor(s.State.Get(WarmingUp))
	}
	return ""
}

// hasWarmReplica reports whether another replica is known to serve reads that tolerate lag up to limit. One that is
// warming up does not count, or two of them would each leave the reads to the other.
func (s *Serving) hasWarmReplica(limit time.Duration) bool {
	for name, n := range s.View.Nodes {
		if name == s.Node || n.WarmingUp || !n.Fresh(s.MaxAge) || !n.Reachable || n.Channels == 0 {
			continue
		}

		other := s.View.StateOf(name, "", s.MaxAge)
		if other.Role == RoleReplica && other.May(Read) == Yes && other.Lag.Known && other.Lag.Behind <= limit {
			return true
		}
	}
	return false
}
