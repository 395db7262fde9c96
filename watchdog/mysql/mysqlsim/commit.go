package mysqlsim

import (
	"time"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// commitPipeline is the state of group commit. The first session in the queue is the leader: it writes the whole
// group to the binary log, waits for the acknowledgement, and commits the group. The others only wait for it.
type commitPipeline struct {
	queue      []*pendingCommit // not yet in the binary log
	logged     int              // groups that have been written to the binary log
	finished   int              // groups that have been committed, which happens in the same order
	inProgress int              // sessions
}

type pendingCommit struct {
	session *session
	record  record
	err     error
	done    bool
}

// commitTransaction makes a transaction durable and visible. It cannot be killed.
func (ss *session) commitTransaction(t binlogfile.Transaction) error {
	s := ss.server
	ss.state = pick(s.engine, "waiting for handler commit", "Commit")
	s.commits.inProgress++
	defer func() {
		s.commits.inProgress--
		ss.gtid = binlogfile.Transaction{}
		ss.committed = ss.conn != nil
		s.changed.Broadcast()
	}()

	ss.stamp(&t)
	commit := &pendingCommit{session: ss, record: record{Transaction: &t, Replicated: ss.isApplier()}}
	if !ss.writesBinlog() {
		s.store(commit.record)
		return nil
	}

	s.commits.queue = append(s.commits.queue, commit)
	if len(s.commits.queue) == 1 {
		ss.leadGroup()
	}
	s.waitUntil(forever, func() bool { return commit.done })

	if commit.err == nil && !s.waitsAfterSync() {
		ss.awaitAcknowledgement(*commit.record.Committed)
	}
	if s.binlog.end().Offset >= s.number("max_binlog_size") && !s.binlog.busy {
		s.rotateBinlog()
	}
	return commit.err
}

// stamp gives a client's transaction its origin, and the GTID that the session has asked for.
func (ss *session) stamp(t *binlogfile.Transaction) {
	if ss.isApplier() {
		return
	}
	t.Time = time.Now()
	t.ServerID = ss.server.serverID()
	t.UUID, t.Sequence = ss.gtid.UUID, ss.gtid.Sequence
	t.Domain = uint32(ss.number("gtid_domain_id")) //nolint:gosec // a domain has 32 bits
}

func (ss *session) writesBinlog() bool {
	s := ss.server
	if ss.isApplier() {
		return s.isOn("log_bin") && s.isOn(pick(s.engine, "log_replica_updates", "log_slave_updates"))
	}
	return s.isOn("log_bin") && ss.variable("sql_log_bin") == on
}

func (ss *session) leadGroup() {
	s := ss.server
	s.waitUntil(forever, func() bool { return !s.binlog.busy })
	s.binlog.busy = true
	group := s.commits.queue
	s.commits.queue = nil

	records := s.logGroup(group)
	turn := s.commits.logged
	s.commits.logged++

	// MySQL goes on logging while a group waits for an acknowledgement. MariaDB logs only one more group.
	isTurn := func() bool { return s.commits.finished == turn }
	if s.engine == MariaDB {
		s.waitUntil(forever, isTurn)
	}
	s.binlog.busy = false
	s.changed.Broadcast()
	s.waitUntil(forever, isTurn)

	if s.waitsAfterSync() {
		for _, r := range records {
			ss.awaitAcknowledgement(*r.Committed)
		}
	}
	if len(records) > 0 {
		s.store(records...)
	}

	s.commits.finished++
	for _, commit := range group {
		commit.done = true
		commit.session.gtid = binlogfile.Transaction{}
	}
	s.changed.Broadcast()
}

// logGroup writes a group to the binary log, shows it to the dump threads, and returns the records that commit it.
func (s *Server) logGroup(group []*pendingCommit) (records []record) {
	log := s.binlog.newest()
	var events []byte
	var entries []logEntry
	for _, commit := range group {
		t := commit.record.Transaction
		if commit.err = s.assignGTID(t); commit.err != nil {
			continue
		}
		commit.session.gtid = *t
		events = append(events, s.format().Encode(*t, log.size+int64(len(events)))...)
		t.End = log.size + int64(len(events))
		entries = append(entries, logEntry{*t, s.binlog.gtids})
		commit.record.Committed = &position{log.number, t.End}
		records = append(records, commit.record)
	}

	s.must(s.binlog.file.append(s, events, s.number("sync_binlog") == 1))
	log.entries = append(log.entries, entries...)
	log.size += int64(len(events))
	s.semiSync.lastLogged = s.binlog.end()
	s.changed.Broadcast()
	return records
}
