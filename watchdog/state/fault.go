package state

import "time"

// stableAfterConnecting caps [Limits.StableAfter] if the only fault was that the I/O thread was connecting.
const stableAfterConnecting = 3 * time.Second

// advancesToRecover is how often the executed GTID set must advance, with both threads running, to confirm
// recovery. Once is not enough: parallel workers apply a few transactions before they fail again.
const advancesToRecover = 2

// faultMemory tracks a server's replication across probes. A rebuild resets it.
//
// A fault continues through threads that run briefly after START REPLICA, restarts of mysqld and alternating
// errors. It ends once transactions are being applied again, or both threads have run for [Limits.StableAfter].
// Until then the node is [Recovering].
type faultMemory struct {
	class      Class // at the last probe
	classSince Stamp

	faultSince        Stamp // zero if there is no fault
	needsRebuildSince Stamp // when this fault first called for a rebuild
	failed            bool  // a thread failed or was stopped, rather than merely connecting
	stoppedAt         stopPoint
	attempts          Attempts
	executed          string // GTID set at the last successful probe

	runningSince Stamp // when both threads resumed during this fault
	advances     int   // how often executed has changed since then

	backlog  backlog
	activity activity
	stalled  bool
}

// assess updates m with the probe obs, and returns the state of mysqld and its replication. m remembers what earlier
// probes found, such as when a fault began.
func (m *faultMemory) assess(obs *Observation, primary PrimaryFacts, limits Limits, now time.Time) State {
	advanced := m.trackProgress(obs, primary, now)
	s := FromObservation(*obs)
	if obs.Source() != nil && s.CaughtUp() {
		s = s.With(m.lagConditions(obs, primary, now, limits.MaxLag)...)
	}

	fault := s.Find(ThreadFault)
	switch {
	case fault.ID != "":
		m.recordFault(fault, obs, now)
		s = s.With(m.operatorOverrides(s, fault, obs, limits.ErrorRemedies, now)...)
	case !s.Replicates(): // the probe shows no running threads, so an earlier fault continues
		m.resetRecovery()
	case obs.Writable() && len(obs.Sources) == 0: // this server has been promoted, which ends any replication fault
		m.clearFault()
	case m.stillRecovering(advanced, now, limits.StableAfter):
		s = s.With(Condition{ID: Recovering})
	}

	if class := s.class(); m.class != class {
		m.class = class
		m.classSince = StampOf(now)
	}
	s.Lag = m.lag(obs, primary, now)
	s.behindPrimary = m.backlog.lag(now)
	return m.withStartTimes(s, now)
}

// withStartTimes returns s with Since set on the state itself and on each of its faults. Since is normally when
// replication first failed. But if the fault needs a rebuild, it is when the rebuild first became necessary. Otherwise
// a replica that had no source for an hour and then diverged would seem to have diverged an hour ago.
func (m *faultMemory) withStartTimes(s State, now time.Time) State {
	fault := s.Find(ThreadFault)
	remedy, _ := m.attempts.nextRemedy(s.decidingCondition().ID.Remedies(), m.faultSince.Time)
	needsRebuild := s.Fault().Is(NeedsCopy) || remedy == RemedyRebuild
	if needsRebuild && m.needsRebuildSince.IsZero() {
		m.needsRebuildSince = StampOf(now)
	}

	switch {
	case needsRebuild:
		s.Since = m.needsRebuildSince
	case fault.ID != "" || s.Has(Recovering):
		s.Since = m.faultSince
	default:
		s.Since = m.classSince
	}

	for i, c := range s.Conditions {
		switch {
		case c.Is(ThreadFault) && c.ID != fault.ID: // the other thread's fault
			if !c.Is(NeedsCopy) {
				s.Conditions[i].Since = m.faultSince
			}
		case c.ID.isFault():
			s.Conditions[i].Since = s.Since
		}
	}
	return s
}

// trackProgress records the GTID positions of this server and the primary, from which lag is measured. It reports
// whether this server's executed GTID set has changed since the last successful probe.
func (m *faultMemory) trackProgress(obs *Observation, primary PrimaryFacts, now time.Time) bool {
	if !obs.Reachable {
		if m.backlog.server != "" && primary.Server != "" { // keep sampling the primary: lag grows while mysqld is down
			m.backlog = m.backlog.withSample(primary, true, now)
		}
		return false
	}

	advanced := m.executed != "" && m.executed != obs.Executed
	m.executed = obs.Executed
	m.activity = m.activity.next(obs, advanced, now)
	if primary.LinkDown {
		m.backlog.linkLostAt = m.backlog.lastContact(m.activity.received)
	} else if m.activity.received.After(m.backlog.linkLostAt) {
		m.backlog.linkLostAt = time.Time{}
	}
	m.backlog = m.backlog.next(obs, primary, now)
	m.stalled = m.stalled && !advanced
	return advanced
}

// recordFault notes that the probe obs found a failed or stopped replication thread. That normally continues the
// current fault, which keeps its start time and its count of attempted remedies. A new fault begins if there was none,
// or if the SQL thread has got past the transaction at which it stopped before.
func (m *faultMemory) recordFault(fault Condition, obs *Observation, now time.Time) {
	stopped := stopPointOf(fault, obs)
	if m.stoppedAt.passed(stopped, obs) {
		m.clearFault()
	}

	if m.faultSince.IsZero() {
		m.faultSince = StampOf(now)
		m.failed = false
	}
	if stopped.transaction != "" {
		m.stoppedAt = stopped
	}
	m.failed = m.failed || fault.ID != Connecting
	m.resetRecovery()
}

// stillRecovering records a probe that found both replication threads running, and reports whether recovery from a
// fault is still unconfirmed. advanced is true if the executed GTID set has changed since the previous probe. Recovery
// is confirmed after advancesToRecover such changes, or once the threads have run for stableAfter. The fault is then
// cleared.
func (m *faultMemory) stillRecovering(advanced bool, now time.Time, stableAfter time.Duration) bool {
	if m.faultSince.IsZero() {
		return false
	}

	if m.runningSince.IsZero() {
		m.runningSince = StampOf(now)
	} else if advanced {
		m.advances++
	}

	if !m.failed {
		stableAfter = min(stableAfter, stableAfterConnecting)
	}
	if m.advances < advancesToRecover && now.Sub(m.runningSince.Time) < stableAfter {
		return true
	}

	m.clearFault()
	return false
}

// clearFault forgets the current replication fault: when it began, where the SQL thread stopped, and which remedies
// were tried.
func (m *faultMemory) clearFault() {
	m.faultSince = Stamp{}
	m.needsRebuildSince = Stamp{}
	m.failed = false
	m.stoppedAt = stopPoint{}
	m.attempts = Attempts{}
	m.resetRecovery()
}

// resetRecovery restarts the check of whether replication has recovered from a fault. It forgets since when both
// threads have run, and how often the executed GTID set has advanced.
func (m *faultMemory) resetRecovery() {
	m.runningSince = Stamp{}
	m.advances = 0
}

// stopPoint is where the SQL thread stopped. It distinguishes a new fault after a fix from another error of
// the same fault.
type stopPoint struct {
	transaction string // the failed GTID; on MariaDB, which does not report it, the error message
	executed    string // MariaDB only: the executed GTIDs at that time
}

// stopPointOf identifies the transaction at which the SQL thread stopped. MariaDB does not report its GTID, so there
// the error message and the executed GTID set identify it. The result is zero if the fault is not the SQL thread's.
func stopPointOf(fault Condition, obs *Observation) stopPoint {
	switch {
	case fault.Thread != applier:
		return stopPoint{}
	case obs.Flavor == mariadb && obs.Source().Applier.Message != "":
		return stopPoint{transaction: obs.Source().Applier.Message, executed: obs.Executed}
	}
	return stopPoint{transaction: fault.GTID}
}

// passed reports whether the SQL thread has got past the transaction at which it stopped earlier (s), and has stopped
// at a different one (newStop). That counts as a new fault.
func (s stopPoint) passed(newStop stopPoint, obs *Observation) bool {
	switch {
	case s.transaction == "" || newStop.transaction == "" || s.transaction == newStop.transaction:
		return false
	case obs.Flavor == mariadb:
		return s.executed != newStop.executed
	}
	return ContainsGTID(obs.Executed, s.transaction)
}
