package mysqlsim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// applyRelayLog is the SQL thread.
func (ss *session) applyRelayLog(c *channel) {
	s := ss.server
	mustStop := func() bool { return ss.killed || ss.stopRequested }
	for !mustStop() {
		if s.hasReached(c.until) {
			s.logf("the SQL thread has reached its UNTIL condition")
			if s.engine == MariaDB && c.receiver.running() {
				c.receiver.session.kill()
			}
			return
		}
		if len(c.relay) == 0 {
			ss.state = pick(s.engine, "Replica", "Slave") + " has read all relay log; waiting for more updates"
			s.waitUntil(forever, func() bool { return mustStop() || len(c.relay) > 0 })
			continue
		}

		event := c.relay[0]
		if remaining := time.Until(event.Transaction.Time.Add(c.options.seconds("DELAY"))); remaining > 0 && c.options["DELAY"] != "0" {
			ss.state = pick(s.engine, "Waiting until SOURCE_DELAY seconds after source executed event", "Waiting until MASTER_DELAY seconds after master executed event")
			s.waitUntil(remaining, mustStop)
			continue
		}

		ss.since = time.Now()
		if err := ss.applyTransaction(*event.Transaction); err != nil {
			if !ss.killed {
				s.reportApplierError(c, event, err)
			}
			return
		}
		c.relay = c.relay[1:]
		c.applied = event
	}
}

func (s *Server) hasReached(until *untilCondition) bool {
	if until == nil {
		return false
	}
	for _, gtid := range until.position {
		if s.data.slavePos.last(gtid.Domain).Sequence < gtid.Sequence {
			return false
		}
	}
	return until.set.Subset(s.data.executed)
}

func (ss *session) applyTransaction(t binlogfile.Transaction) error {
	s := ss.server
	if s.engine == MySQL {
		if err := ss.setNextGTID(gtidText(t)); err != nil || ss.gtid.Sequence == 0 {
			return err
		}
	}
	ss.beginTransaction(false)
	defer ss.endTransaction()
	if err := ss.beginWrite(); err != nil {
		return err
	}
	defer ss.endWrite()

	if s.engine == MariaDB && (s.isOwnTransaction(t) || s.takeSkipCounter()) {
		t.Statement, t.Changes = "", nil
	}
	if isAccountStatement(t.Statement) {
		if _, err := changeAccounts(s.engine, s.data.accounts, t.Statement); err != nil {
			cause, _ := asError(err)
			return sqlError(cause.Number, "Error '%s' on query. Default database: ''. Query: '%s'", cause.Message, firstWord(t.Statement))
		}
	}
	for _, change := range t.Changes {
		if err := ss.applyChange(change); err != nil {
			return err
		}
	}
	t.Changes = ss.tx.changes

	// MySQL logs an empty transaction in place of a filtered one. MariaDB only advances its position.
	if s.engine == MariaDB && t.Statement == "" && len(t.Changes) == 0 {
		s.store(record{Transaction: &t, Replicated: true})
		return nil
	}
	return ss.commitUnderLock(t)
}

// takeSkipCounter reports whether sql_slave_skip_counter skips the next transaction. It counts transactions, not events.
func (s *Server) takeSkipCounter() bool {
	count := s.number("sql_slave_skip_counter")
	if count > 0 {
		s.assign("sql_slave_skip_counter", count-1, originStatement)
	}
	return count > 0
}

// applyChange applies a row event. Like the real applier, it finds the row by its key and ignores its other columns.
func (ss *session) applyChange(change binlogfile.RowChange) (err error) {
	s := ss.server
	if s.isFiltered(change) {
		return nil
	}
	idempotent := s.text(pick(s.engine, "replica_exec_mode", "slave_exec_mode")) == "IDEMPOTENT"
	kind := yesNo(change.Before == nil, "Write", yesNo(change.After == nil, "Delete", "Update"))
	failure := func(number uint16, cause, handlerError string) error {
		skipped := strings.Split(strings.ToLower(s.text(pick(s.engine, "replica_skip_errors", "slave_skip_errors"))), ",")
		if idempotent || slices.Contains(skipped, "all") || slices.Contains(skipped, strconv.Itoa(int(number))) {
			return nil
		}
		return sqlError(number, "Could not execute %s_rows%s event on table %s.%s; %s, Error_code: %d; handler error %s",
			kind, pick(s.engine, "", "_v1"), change.Schema, change.Table, cause, number, handlerError)
	}

	if change.Before != nil {
		if change.Before, err = ss.lockRow(change.Table, change.Before.ID); err != nil {
			return err
		}
		if change.Before == nil {
			return failure(1032, "Can't find record in '"+change.Table+"'", "HA_ERR_KEY_NOT_FOUND")
		}
	}
	if change.After != nil && (change.Before == nil || change.Before.ID != change.After.ID) {
		existing, err := ss.lockRow(change.Table, change.After.ID)
		switch {
		case err != nil:
			return err
		case existing != nil && idempotent && change.Before == nil:
			change.Before = existing
		case existing != nil:
			key := pick(s.engine, change.Table+".PRIMARY", "PRIMARY")
			return failure(1062, fmt.Sprintf("Duplicate entry '%d' for key '%s'", existing.ID, key), "HA_ERR_FOUND_DUPP_KEY")
		}
	}
	ss.change(change)
	return nil
}

func (s *Server) reportApplierError(c *channel, event dumpEvent, err error) {
	cause, _ := asError(err)
	message := cause.Message
	if strings.Contains(message, "handler error") {
		message += fmt.Sprintf("; the event's %s log %s, end_log_pos %d", pick(s.engine, "source", "master"), event.LogName, event.End.Offset)
	}
	if s.engine == MySQL {
		message = fmt.Sprintf("Worker 1 failed executing transaction '%s' at source log %s, end_log_pos %d; %s",
			gtidText(*event.Transaction), event.LogName, event.End.Offset, message)
	}
	s.fail(&c.applier, cause.Number, "%s", message)
}
