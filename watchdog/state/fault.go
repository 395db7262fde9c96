package state

import "time"

// stableAfterConnecting is Limits.StableAfter for a fault in which the receiver did nothing
// worse than connect to its source: it is connected, and there was nothing else.
const stableAfterConnecting = 3 * time.Second

// provingMoves is how often the executed set must have grown, between probes
// that found both threads running, to prove that a fault is over. One is not
// enough: parallel workers apply a little before they fail again.
const provingMoves = 2

// faultMemory is what is remembered of a server's replication; a rebuilt server starts without.
//
// A fault is one as long as it lasts: threads that run for a moment after START, a server that
// restarts, or an error that alternates with another do not begin it anew. It is over when
// transactions are proven to be applied again, or when both threads have run for Limits.StableAfter,
// or for 3 s where the receiver had only to connect; until then it is recovering.
type faultMemory struct {
	class     Class     // of the last look, and
	began     Stamp     // since when it has been that
	fault     Stamp     // when the present fault began, absent: none
	curable   Stamp     // when, within the fault, a rebuild was first called for
	failed    bool      // within the fault, a thread failed or was stopped: the receiver was not only on its way to its source
	stoppedAt stopPoint // at what the applier stands in the fault
	tries     Attempts  // what was tried against it
	executed  string

	clean      Stamp // since when both threads run again, within a fault
	cleanMoves int

	behind  behind
	flow    flow
	stalled bool
}

// assess is the state of a server and its replication, by a look and those before it.
func (m *faultMemory) assess(obs *Observation, primary PrimaryFacts, limits Limits, now time.Time) State {
	moved := m.follow(obs, primary, now)
	s := FromObservation(*obs)
	if obs.Source() != nil && s.CaughtUp() {
		s = s.With(m.lagging(obs, primary, now, limits.MaxLag)...)
	}
	switch fault := s.Find(ThreadFault); {
	case fault.ID != "":
		m.enter(fault, obs, now)
		s = s.With(m.setCure(s, fault, obs, limits.ErrorRemedies, now)...)
	case !s.Replicates(): // not seen: an open fault stays open, and nothing is proven
		m.clean, m.cleanMoves = Stamp{}, 0
	case obs.Writable() && len(obs.Sources) == 0: // it has taken the place of the source that it had lost
		m.end()
	case m.proving(moved, now, limits.StableAfter):
		s = s.With(Condition{ID: Recovering})
	}
	if class := s.class(); m.class != class {
		m.class, m.began = class, StampOf(now)
	}
	s.Lag = m.lag(obs, primary, now)
	return m.dated(s, now)
}

// dated says since when. A fault that a rebuild cures counts from when it was first seen as
// such: an hour without a source must not make the first second of divergence an old one.
func (m *faultMemory) dated(s State, now time.Time) State {
	fault := s.Find(ThreadFault)
	rung, _ := m.tries.climb(s.deciding().ID.Remedies(), m.fault.Time)
	curable := s.Fault().Is(NeedsCopy) || rung == RemedyRebuild
	if curable && m.curable.IsZero() {
		m.curable = StampOf(now)
	}
	switch {
	case curable:
		s.Since = m.curable
	case fault.ID != "" || s.Has(Recovering):
		s.Since = m.fault
	default:
		s.Since = m.began
	}
	for i, c := range s.Conditions {
		switch {
		case c.Is(ThreadFault) && c.ID != fault.ID: // of the other thread
			if !c.Is(NeedsCopy) {
				s.Conditions[i].Since = m.fault
			}
		case c.ID.isFault():
			s.Conditions[i].Since = s.Since
		}
	}
	return s
}

// follow keeps how this server's set and the primary's move.
func (m *faultMemory) follow(obs *Observation, primary PrimaryFacts, now time.Time) (moved bool) {
	if !obs.Reachable {
		return false
	}
	moved = m.executed != "" && m.executed != obs.Executed
	m.executed = obs.Executed
	m.behind, m.flow = m.behind.follow(obs, primary, now), m.flow.follow(obs, moved, now)
	m.stalled = m.stalled && !moved
	return moved
}

// enter opens a fault, or goes on with the one that is open.
func (m *faultMemory) enter(fault Condition, obs *Observation, now time.Time) {
	stopped := stopPointOf(fault, obs)
	if m.stoppedAt.passed(stopped, obs) {
		m.end()
	}
	if m.fault.IsZero() {
		m.fault, m.failed = StampOf(now), false
	}
	if stopped.at != "" {
		m.stoppedAt = stopped
	}
	m.failed = m.failed || fault.ID != Connecting
	m.clean, m.cleanMoves = Stamp{}, 0
}

// proving says that a fault is open whose end is not proven yet; it closes
// the fault when it is.
func (m *faultMemory) proving(moved bool, now time.Time, stable time.Duration) bool {
	if m.fault.IsZero() {
		return false
	}
	if m.clean.IsZero() {
		m.clean = StampOf(now)
	} else if moved {
		m.cleanMoves++
	}
	if !m.failed {
		stable = min(stable, stableAfterConnecting)
	}
	if m.cleanMoves < provingMoves && now.Sub(m.clean.Time) < stable {
		return true
	}
	m.end()
	return false
}

func (m *faultMemory) end() {
	m.fault, m.curable, m.clean, m.failed = Stamp{}, Stamp{}, Stamp{}, false
	m.cleanMoves, m.stoppedAt, m.tries = 0, stopPoint{}, Attempts{}
}

// stopPoint is where an applier has stopped in a fault, so that one that was mended is told
// from one that only shows another of its errors.
type stopPoint struct {
	at       string // the transaction that it failed at; on MariaDB, which does not name it, the error itself
	executed string // MariaDB: what was applied then
}

func stopPointOf(fault Condition, obs *Observation) stopPoint {
	switch {
	case fault.Thread != applier:
		return stopPoint{}
	case obs.Flavor == mariadb && obs.Source().Applier.Message != "":
		return stopPoint{obs.Source().Applier.Message, obs.Executed}
	}
	return stopPoint{at: fault.GTID}
}

// passed says that the applier has got past where it stood, and stands at another
// transaction now: that is another fault.
func (s stopPoint) passed(now stopPoint, obs *Observation) bool {
	switch {
	case s.at == "" || now.at == "" || s.at == now.at:
		return false
	case obs.Flavor == mariadb:
		return s.executed != now.executed
	}
	return ContainsGTID(obs.Executed, s.at)
}
