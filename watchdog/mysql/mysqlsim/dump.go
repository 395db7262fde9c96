package mysqlsim

import (
	"encoding/json"
	"slices"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// dumpRequest is what a replica sends to get its source's binary log.
type dumpRequest struct {
	ServerID  uint32
	UUID      string
	Host      string
	Port      int64
	Has       gtidset.Set // MySQL: executed or retrieved
	After     gtidList    // MariaDB: the position
	Strict    bool        // the replica's gtid_strict_mode
	SemiSync  bool
	Heartbeat time.Duration // 0 for none
}

// dumpGreeting is the source's first answer.
type dumpGreeting struct {
	ServerID uint32
	UUID     string
	SemiSync bool
	Session  uint64
}

// dumpEvent is a transaction, or else a heartbeat.
type dumpEvent struct {
	Transaction *binlogfile.Transaction `json:",omitempty"`
	LogName     string
	End         position
	NeedsAck    bool `json:",omitempty"`

	relayOffset int64 // where the replica has written it
}

// dumpThread is the state of a session that sends the binary log.
type dumpThread struct {
	request dumpRequest
	log     *logFile
	next    int      // the index of an entry of log
	skip    gtidList // MariaDB: the replica's position, in the domains in which the thread has not reached it
}

// serveDump sends the binary log until the connection is lost, or the replica cannot be served.
func (ss *session) serveDump(argument []byte) error {
	s := ss.server
	d := &dumpThread{}
	if err := json.Unmarshal(argument, &d.request); err != nil {
		return err
	}
	d.request.SemiSync = d.request.SemiSync && s.values[s.sourceVariable("enabled")] != nil
	if err := ss.sendJSON(dumpGreeting{s.serverID(), s.text("server_uuid"), d.request.SemiSync, ss.id}); err != nil {
		return err
	}
	switch {
	case d.request.ServerID == s.serverID():
		return ErrDisconnect
	case !ss.account.has("REPLICATION SLAVE"):
		return sqlError(1045, "Access denied for user '%s'@'%s' (using password: YES)", ss.account.user, ss.account.host)
	case len(s.binlog.logs) == 0:
		return sqlError(1236, "Binary log is not open")
	}

	for _, other := range s.sessions {
		if other.dump != nil && other.dump.request.ServerID == d.request.ServerID {
			other.kill() // the replica has abandoned that connection
		}
	}
	if err := pick(s.engine, d.startMySQL, d.startMariaDB)(s); err != nil {
		return err
	}
	ss.dump = d
	ss.command = pick(s.engine, "Binlog Dump GTID", "Binlog Dump")
	ss.state = pick(s.engine, "Source has sent all binlog to replica; waiting for more updates", "Master has sent all binlog to slave; waiting for more updates")
	if d.request.SemiSync {
		s.spawn(ss.receiveAcks)
	}
	return ss.sendEvents()
}

func (ss *session) sendJSON(value any) (err error) {
	ss.server.unlocked(func() { err = ss.conn.sendJSON(packetOK, value) })
	if err != nil {
		return ErrDisconnect
	}
	return nil
}

// sendEvents sends transactions and heartbeats. Only a failed write shows it that the replica has gone.
func (ss *session) sendEvents() error {
	s := ss.server
	d := ss.dump
	heartbeat := d.request.Heartbeat
	if heartbeat == 0 {
		heartbeat = forever
	}

	timeout := time.Duration(0) // the first heartbeat tells the replica where the log ends
	for {
		hasMore := s.waitUntil(timeout, func() bool { return ss.killed || d.next < len(d.log.entries) || d.log.number < s.binlog.end().Log })
		event := dumpEvent{LogName: s.logName(d.log.number), End: position{d.log.number, d.log.size}}
		switch {
		case ss.killed:
			return ErrDisconnect
		case hasMore && d.next == len(d.log.entries):
			d.log = s.binlog.logs[slices.Index(s.binlog.logs, d.log)+1]
			d.next = 0
			timeout = 0
			continue
		case hasMore:
			entry := d.log.entries[d.next]
			d.next++
			needed, err := d.isNeeded(entry.Transaction)
			if err != nil {
				return err
			}
			if !needed {
				continue
			}
			event.Transaction = &entry.Transaction
			event.End.Offset = entry.End
			event.NeedsAck = d.request.SemiSync && s.isOn(s.sourceVariable("enabled"))
		}

		if err := ss.sendJSON(event); err != nil {
			return err
		}
		timeout = heartbeat
	}
}

// receiveAcks reads a semi-sync replica's acknowledgements. A replica that has gone still counts as a client.
func (ss *session) receiveAcks() {
	s := ss.server
	for {
		var at position
		var err error
		s.unlocked(func() { err = ss.conn.readJSON(0, &at) })
		if err != nil || ss.killed {
			return
		}
		s.semiSync.acks[ss.dump.request.ServerID] = at
		s.reviewSemiSync()
	}
}

// killOwnDump kills the dump thread with the given id, if it belongs to the same user.
func (ss *session) killOwnDump(argument []byte) {
	var id uint64
	_ = json.Unmarshal(argument, &id) // no session has the id 0
	for _, other := range ss.server.sessions {
		if other.id == id && other.dump != nil && other.user == ss.user {
			other.kill()
		}
	}
}

func (d *dumpThread) startMySQL(s *Server) error {
	uuid := s.text("server_uuid")
	excess := d.request.Has.Subtract(s.data.executed).Subtract(s.binlog.gtids.set)
	if !excess.Without(func(source gtidset.Source) bool { return string(source) != uuid }).IsEmpty() {
		return sqlError(1236, "Replica has more GTIDs than the source has, using the source's SERVER_UUID. This may indicate that "+
			"the end of the binary log was truncated or that the last binary log file was lost")
	}
	if missing := s.purgedGTIDs().Subtract(d.request.Has); !missing.IsEmpty() {
		return sqlError(1236, "Cannot replicate because the source purged required binary logs. Replicate the missing transactions "+
			"from elsewhere, or provision a new replica from backup. The GTID set sent by the replica is '%s', and the missing "+
			"transactions are '%s'", d.request.Has, missing)
	}

	d.log = s.binlog.logs[0]
	for _, log := range s.binlog.logs {
		if log.previous.set.Subset(d.request.Has) {
			d.log = log
		}
	}
	return nil
}

func (d *dumpThread) startMariaDB(s *Server) error {
	state := s.binlog.gtids.state
	after := d.request.After
	for _, gtid := range d.request.After {
		last := state.last(gtid.Domain)
		switch {
		case state.covers(gtid):
		case last.Sequence == 0:
			after = after.withoutDomain(gtid.Domain)
		case gtid == s.data.slavePos.last(gtid.Domain): // replicated here, but not logged
			after = after.withPosition(last)
		default:
			diverged := yesNo(last.Sequence > gtid.Sequence, ". Since the master's binlog contains GTIDs with higher sequence numbers, "+
				"it probably means that the slave has diverged due to executing extra erroneous transactions", "")
			return sqlError(1236, "Error: connecting slave requested to start from GTID %s, which is not in the master's binlog%s", gtid, diverged)
		}
	}

	for _, log := range slices.Backward(s.binlog.logs) {
		if needsNothingBefore(log.previous.state, after) {
			d.log = log
			d.skip = slices.DeleteFunc(slices.Clone(after), func(gtid gtidset.MariaDBGTID) bool { return gtid == log.previous.state.last(gtid.Domain) })
			return nil
		}
	}
	return sqlError(1236, "Could not find GTID state requested by slave in any binlog files. Probably the slave state is too old "+
		"and required binlog files have been purged.")
}

// needsNothingBefore reports whether a replica at a position can start with the log that has this initial state.
func needsNothingBefore(previous, after gtidList) bool {
	for _, logged := range previous {
		wanted := after.last(logged.Domain)
		if wanted.Sequence == 0 || previous.covers(wanted) && wanted != previous.last(logged.Domain) {
			return false
		}
	}
	return true
}

// isNeeded reports whether the replica lacks the next transaction of the log.
func (d *dumpThread) isNeeded(t binlogfile.Transaction) (bool, error) {
	if t.UUID != "" {
		return !mysqlGTID(t).Subset(d.request.Has), nil
	}

	wanted := d.skip.last(t.Domain)
	if wanted.Sequence == 0 {
		return true, nil
	}
	if t.ServerID != wanted.ServerID || t.Sequence < wanted.Sequence {
		return false, nil
	}
	d.skip = d.skip.withoutDomain(t.Domain)
	if t.Sequence > wanted.Sequence && d.request.Strict {
		return false, sqlError(1236, "The binlog on the master is missing the GTID %s requested by the slave (even though a subsequent "+
			"sequence number does exist), and GTID strict mode is enabled", wanted)
	}
	return t.Sequence > wanted.Sequence, nil
}
