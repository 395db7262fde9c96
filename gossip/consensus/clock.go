package consensus

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Leases are timed on each node's monotonic clock. Pauses, budgets and cooldowns are timed on the cluster clock
// (clusterState.Clock), which is the leader's wall time as of the last command. A clock step is a jump of the wall
// clock relative to the cluster clock. The leader detects it and moves all deadlines by the same amount, so that a
// wrong clock neither shortens nor extends them.

const (
	// maxClockDrift is the assumed limit on how much the rates of two nodes' clocks differ during a lease. One per
	// cent is a hundred times the drift of a bad quartz oscillator.
	maxClockDrift = 0.01
	// maxHolderMargin limits the safety margin that a holder subtracts from its lease, in addition to the drift.
	maxHolderMargin = 2 * time.Second
	// clockTickInterval is how often the leader commits the time while a pause, budget or cooldown is running. A
	// restarted node knows only the last committed time, and must not mistake the time since then for a clock step.
	clockTickInterval = model.MaxSkew / 2
)

// holderValidity returns how long a holder may use its lease, counted from when it first sent the request. That is the
// TTL minus an allowance for clock drift and a safety margin.
func holderValidity(ttl time.Duration) time.Duration {
	margin := min(maxHolderMargin, ttl/20)
	return ttl - time.Duration(float64(ttl)*maxClockDrift) - margin
}

// expiryDelay returns how long the leader waits, after applying a renewal, before it expires the lease. That is the TTL
// plus an allowance for clock drift.
func expiryDelay(ttl time.Duration) time.Duration {
	return ttl + time.Duration(float64(ttl)*maxClockDrift)
}

// applyClockStep adjusts the state to a jump of the wall clock by stepMillis. It shifts s.Clock, the ends of pauses and
// the times in the rate limits by that amount, so that their remaining time is unchanged. nowMillis is the time after
// the jump. It is safe to call on a shallow copy of the state, because it modifies no shared slice or map.
func (s *clusterState) applyClockStep(stepMillis, nowMillis int64) {
	if stepMillis == 0 {
		return
	}

	s.Clock += stepMillis
	s.Attempts = s.Retimed(func(at int64) int64 { return at + stepMillis })
	s.shiftFutureHistory(min(0, stepMillis), nowMillis)

	s.Pauses = slices.Clone(s.Pauses)
	for i, pause := range s.Pauses {
		s.Pauses[i].Until = shiftStamp(pause.Until, stepMillis)
	}
}

// shiftFutureHistory adds stepMillis to the start and end times of the history records that lie in the future (after
// nowMillis). The history determines when the next test rebuild is due, and when a donor that has failed may be used
// again. Times in the future would delay both. Records in the past keep their times, which tell when something
// happened.
func (s *clusterState) shiftFutureHistory(stepMillis, nowMillis int64) {
	s.History = slices.Clone(s.History)
	for i, rec := range s.History {
		if max(rec.Started.UnixMilli(), rec.Ended.UnixMilli()) > nowMillis {
			s.History[i].Started = shiftStamp(rec.Started, stepMillis)
			s.History[i].Ended = shiftStamp(rec.Ended, stepMillis)
		}
	}
}

// shiftStamp adds millis to a timestamp. The zero timestamp stays zero.
func shiftStamp(at state.Stamp, millis int64) state.Stamp {
	if at.IsZero() {
		return at
	}
	return state.StampOf(time.UnixMilli(at.UnixMilli() + millis))
}

// hasRunningTimers reports whether anything that is timed on the cluster clock may still be running: a pause with an
// end time, or the rate limits (budgets and cooldowns) that follow a recent healing attempt.
func (s *clusterState) hasRunningTimers() bool {
	lastAttemptAt := int64(0)
	for _, charge := range slices.Concat(s.Charges, s.Flashbacks, s.Repairs) {
		lastAttemptAt = max(lastAttemptAt, charge.At)
	}
	for _, node := range s.Nodes {
		lastAttemptAt = max(lastAttemptAt, node.LastEnded, node.LastRepair, node.LastFlashback)
	}

	return lastAttemptAt > s.Clock-model.MaxCooldown.Milliseconds() ||
		slices.ContainsFunc(s.Pauses, func(p model.Pause) bool { return p.Until.UnixMilli() > s.Clock })
}

// clockStep returns by how many milliseconds the wall clock has jumped since the last command; the result is negative
// for a jump back. It compares wallTime with the expected time: that of the last command (m.state.Clock), plus what has
// passed on this node's monotonic clock. It returns 0 for a jump within model.MaxSkew, and while the cluster still uses
// the legacy log format. The caller must hold m.mu.
func (m *stateMachine) clockStep(wallTime time.Time) int64 {
	step := wallTime.UnixMilli() - m.state.Clock - time.Since(m.clockSetAt).Milliseconds()
	if m.doc.Index == 0 || max(step, -step) <= model.MaxSkew.Milliseconds() {
		return 0
	}
	return step
}

// clockReading is a member's view of the current time, in Unix milliseconds.
type clockReading struct {
	Wall int64 `json:"wall"`
	// ClusterTime is the cluster clock plus the time that the member has measured since the last command. It is nil if
	// the member has not been running for all of that time.
	ClusterTime *int64 `json:"group,omitempty"`
	// Skew is the sum of the clock steps that the member has applied. Cluster times compare only at equal Skew.
	Skew int64 `json:"skew"`
}

// readClock returns this node's wall time, and its estimate of the cluster clock (the time by which pauses and rate
// limits expire). The estimate is left out unless this node has been running since that clock was last set. A new
// leader collects these readings to learn the current time; see syncClock.
func (m *stateMachine) readClock(wallTime time.Time) *clockReading {
	m.mu.Lock()
	defer m.mu.Unlock()

	reading := &clockReading{Wall: wallTime.UnixMilli()}
	if m.clockSetLive && m.doc.Index != 0 {
		reading.ClusterTime = new(m.state.Clock + time.Since(m.clockSetAt).Milliseconds())
		reading.Skew = m.state.Skew
	}
	return reading
}

// syncClock corrects m.clockSetAt on a new leader. That field is the local time at which the last command recorded its
// timestamp in m.state.Clock. After a restart it holds the time of the log's replay instead, so the leader would
// mistake its downtime for a jump of its wall clock. syncClock takes the true current time from the members' readings,
// which must not be empty. It prefers the ClusterTime of a member that kept running, and otherwise uses the earliest
// wall clock.
func (m *stateMachine) syncClock(readings []*clockReading) {
	m.mu.Lock()
	defer m.mu.Unlock()

	var wallTimes, clusterTimes []int64
	for _, reading := range readings {
		wallTimes = append(wallTimes, reading.Wall)
		if reading.ClusterTime != nil && reading.Skew == m.state.Skew {
			clusterTimes = append(clusterTimes, *reading.ClusterTime)
		}
	}
	now := slices.Min(wallTimes)
	if len(clusterTimes) > 0 {
		now = slices.Max(clusterTimes)
	}

	elapsed := time.Duration(now-m.state.Clock) * time.Millisecond
	if !m.clockSetLive && elapsed > time.Since(m.clockSetAt) {
		m.clockSetAt = time.Now().Add(-elapsed)
	}
}

// proposeTickIfDue commits an opTick command if needsTick says that one is due. That command only records the leader's
// current time in the cluster state, where it is used to time pauses and rate limits. A tick is due if the wall clock
// has jumped. While a pause or rate limit is running, it is also due if no command has recorded the time for
// clockTickInterval.
func (n *Node) proposeTickIfDue(ctx context.Context, inst *raftInstance) {
	if inst.machine.needsTick(inst.wallClock) {
		n.propose(ctx, inst, command{Op: opTick})
	}
}

// needsTick reports whether the leader should commit its current time, to update the cluster clock (the leader's time
// as of the last command). That is due if the wall clock has jumped. While a pause or rate limit is running, it is also
// due every clockTickInterval.
func (m *stateMachine) needsTick(wallClock func() time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.clockStep(wallClock()) != 0 {
		return true
	}
	return time.Since(m.clockSetAt) >= clockTickInterval && m.state.hasRunningTimers()
}

// tick handles opTick, the command that only records the leader's current time in s.Clock. It has nothing to do,
// because clusterState.apply records that time for every command.
func (*clusterState) tick(uint64, command) commandResult { return commandResult{Code: codeOK} }
