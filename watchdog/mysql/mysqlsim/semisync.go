package mysqlsim

import (
	"maps"
	"slices"
	"time"
)

// semiSyncSource is the source's side of semi-synchronous replication.
type semiSyncSource struct {
	active       bool                // commits wait: it is enabled, and has not fallen back
	acks         map[uint32]position // by server id
	acknowledged position            // enough replicas have everything up to here
	lastLogged   position
	waiting      int
	yesTx, noTx  int64
}

// sourceVariable returns the engine's name for a variable of the source's side, such as "timeout".
func (s *Server) sourceVariable(suffix string) string {
	if s.engine == MySQL {
		return "rpl_semi_sync_source_" + suffix
	}
	return "rpl_semi_sync_master_" + suffix
}

func (s *Server) isSemiSyncReplica() bool {
	return s.isOn(pick(s.engine, "rpl_semi_sync_replica_enabled", "rpl_semi_sync_slave_enabled"))
}

func (s *Server) waitsAfterSync() bool { return s.text(s.sourceVariable("wait_point")) == "AFTER_SYNC" }

func (s *Server) requiredAcks() int {
	return int(max(1, s.number("rpl_semi_sync_source_wait_for_replica_count")))
}

func (s *Server) semiSyncClients() (serverIDs []uint32) {
	for _, ss := range s.sessions {
		if ss.dump != nil && ss.dump.request.SemiSync {
			serverIDs = append(serverIDs, ss.dump.request.ServerID)
		}
	}
	return serverIDs
}

// skipsWait reports whether too few replicas are connected, and the server is set not to wait for more.
func (s *Server) skipsWait() bool {
	waitsAlone := s.isOn(s.sourceVariable(pick(s.engine, "wait_no_replica", "wait_no_slave")))
	return !waitsAlone && len(s.semiSyncClients()) < s.requiredAcks()
}

func (m *semiSyncSource) forgetPositions() {
	m.acks = map[uint32]position{}
	m.acknowledged = position{}
	m.lastLogged = position{}
}

// switchSemiSync follows a change of the variable that enables the source's side. Turning it off completes the commits
// that wait.
func (s *Server) switchSemiSync(enabled bool) {
	s.semiSync.forgetPositions()
	s.semiSync.active = enabled && !s.stopping && (s.engine == MariaDB || !s.skipsWait())
}

// reviewSemiSync follows an acknowledgement, or a change of the replicas or the settings.
func (s *Server) reviewSemiSync() {
	m := &s.semiSync
	defer s.changed.Broadcast()
	if !s.isOn(s.sourceVariable("enabled")) || s.stopping {
		return
	}

	acks := slices.SortedFunc(maps.Values(m.acks), position.compare)
	if i := len(acks) - s.requiredAcks(); i >= 0 && acks[i].compare(m.acknowledged) > 0 {
		m.acknowledged = acks[i]
		if !m.active && m.acknowledged.compare(m.lastLogged) >= 0 {
			s.logf("semi-sync resumes")
			m.active = true
		}
	}
	if s.engine == MySQL && s.skipsWait() {
		m.active = false
	}
}

// awaitAcknowledgement waits until enough replicas have the binary log up to a position. KILL ends the wait only on
// MariaDB. The commit succeeds however the wait ends.
func (ss *session) awaitAcknowledgement(end position) {
	s := ss.server
	m := &s.semiSync
	if !s.isOn(s.sourceVariable("enabled")) {
		return
	}

	isAcknowledged := func() bool { return m.acknowledged.compare(end) >= 0 }
	previous := ss.state
	ss.state = pick(s.engine, "Waiting for semi-sync ACK from replica", "Waiting for semi-sync ACK from slave")
	m.waiting++
	inTime := s.waitUntil(time.Duration(min(s.number(s.sourceVariable("timeout")), 1<<40))*time.Millisecond, func() bool {
		return isAcknowledged() || !m.active || s.engine == MariaDB && (ss.interrupted || s.skipsWait())
	})
	m.waiting--
	ss.state = previous

	if !inTime {
		s.logf("semi-sync times out, and falls back to asynchronous replication")
		m.active = false
		s.changed.Broadcast()
	}
	if m.active && isAcknowledged() {
		m.yesTx++
	} else {
		m.noTx++
	}
}
