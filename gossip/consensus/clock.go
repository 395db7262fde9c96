package consensus

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// maxClockDrift is the bound that is assumed on how far two nodes' clocks run apart
// while a lease lasts: one per cent, a hundred times what a bad quartz does.
const maxClockDrift = 0.01

// maxHolderMargin is what the holder gives up of its lease besides the drift.
const maxHolderMargin = 2 * time.Second

// holderValidity is how long a holder may act after it first sent its request.
func holderValidity(ttl time.Duration) time.Duration {
	margin := min(maxHolderMargin, ttl/20)
	return ttl - time.Duration(float64(ttl)*maxClockDrift) - margin
}

// expiryDelay is how long a leader waits after it applied a renewal.
func expiryDelay(ttl time.Duration) time.Duration {
	return ttl + time.Duration(float64(ttl)*maxClockDrift)
}

// clockTickInterval is how often the log is told the time while something runs out by it. A node
// that has restarted knows no more of what has passed, and must not take that for a step.
const clockTickInterval = model.MaxSkew / 2

// applyClockStep moves the ledger to a clock that is step ahead of its own and says now, both in
// milliseconds, so that as much is left as before of all that runs out by time. It writes to
// nothing that a copy of the ledger shares.
func (s *clusterState) applyClockStep(step, now int64) {
	if step == 0 {
		return
	}
	s.Clock += step
	s.Attempts = s.Retimed(func(at int64) int64 { return at + step })
	s.shiftFutureHistory(min(0, step), now)
	s.Pauses = slices.Clone(s.Pauses)
	for i, p := range s.Pauses {
		s.Pauses[i].Until = shiftStamp(p.Until, step)
	}
}

// shiftFutureHistory moves the records that lie in the future: donors and drills are left alone for a
// while after them. The others say when something was, and stay.
func (s *clusterState) shiftFutureHistory(step, now int64) {
	s.History = slices.Clone(s.History)
	for i, r := range s.History {
		if max(r.Started.UnixMilli(), r.Ended.UnixMilli()) > now {
			s.History[i].Started, s.History[i].Ended = shiftStamp(r.Started, step), shiftStamp(r.Ended, step)
		}
	}
}

func shiftStamp(at state.Stamp, step int64) state.Stamp {
	if at.IsZero() {
		return at
	}
	return state.StampOf(time.UnixMilli(at.UnixMilli() + step))
}

// hasRunningTimers says that a pause, a budget or a cooldown may still have to run out.
func (s *clusterState) hasRunningTimers() bool {
	last := int64(0)
	for _, c := range slices.Concat(s.Charges, s.Flashbacks, s.Repairs) {
		last = max(last, c.At)
	}
	for _, n := range s.Nodes {
		last = max(last, n.LastEnded, n.LastRepair, n.LastFlashback)
	}
	return last > s.Clock-model.MaxCooldown.Milliseconds() ||
		slices.ContainsFunc(s.Pauses, func(p model.Pause) bool { return p.Until.UnixMilli() > s.Clock })
}

// clockStep is how far a wall clock that says now is ahead of the group's time and of what this
// node has itself seen pass since, in milliseconds; 0 where they agree.
func (m *stateMachine) clockStep(now time.Time) int64 {
	step := now.UnixMilli() - m.state.Clock - time.Since(m.clockSetAt).Milliseconds()
	if m.doc.Index == 0 || max(step, -step) <= model.MaxSkew.Milliseconds() {
		return 0
	}
	return step
}

// clockReading is what time it is for a member, in milliseconds since 1970.
type clockReading struct {
	Wall int64 `json:"wall"`
	// Group is the time of the last command and what has passed there since, after steps of
	// Skew in all; absent where the member has not been running since then.
	Group *int64 `json:"group,omitempty"`
	Skew  int64  `json:"skew"`
}

func (m *stateMachine) readClock(now time.Time) *clockReading {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := &clockReading{Wall: now.UnixMilli()}
	if s := m.state; m.clockSetLive && m.doc.Index != 0 {
		c.Group, c.Skew = new(s.Clock+time.Since(m.clockSetAt).Milliseconds()), s.Skew
	}
	return c
}

// syncClock has a new leader learn what has passed while it was not running, which it would
// else take for a step of its clock: from a member that was, or where none was, from the
// earliest of their wall clocks.
func (m *stateMachine) syncClock(counts []*clockReading) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var walls, counted []int64
	for _, c := range counts {
		walls = append(walls, c.Wall)
		if c.Group != nil && c.Skew == m.state.Skew {
			counted = append(counted, *c.Group)
		}
	}
	now := slices.Min(walls)
	if len(counted) > 0 {
		now = slices.Max(counted)
	}
	if passed := time.Duration(now-m.state.Clock) * time.Millisecond; !m.clockSetLive && passed > time.Since(m.clockSetAt) {
		m.clockSetAt = time.Now().Add(-passed)
	}
}

// proposeTickIfDue is done by the leader, where no other command has done it.
func (n *Node) proposeTickIfDue(ctx context.Context, inst *raftInstance) {
	m := inst.machine
	m.mu.Lock()
	due := m.doc.Index != 0 && (m.clockStep(inst.wallClock()) != 0 || time.Since(m.clockSetAt) >= clockTickInterval && m.state.hasRunningTimers())
	m.mu.Unlock()
	if due {
		n.propose(ctx, inst, command{Op: opTick})
	}
}

// tick does nothing that not every command does.
func (*clusterState) tick(uint64, command) commandResult { return commandResult{Code: codeOK} }
