package mysqlsim

import (
	"context"
	"errors"
	"net"
	"time"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// The channel shows the details of these errors.
var (
	errReceiverFailed = errors.New("the I/O thread must stop")
	errNotRegistered  = errors.New("the source refuses to register the replica")
)

// reconnectTime keeps a connection that always breaks from looping without any time passing.
const reconnectTime = 10 * time.Millisecond

// receive is the I/O thread. It reconnects at once after losing a connection, and after CONNECT_RETRY if that fails.
func (ss *session) receive(c *channel) {
	s := ss.server
	ctx, cancel := context.WithCancel(s.life)
	ss.onInterrupt = cancel
	defer func() { c.semiSync = false }()

	verb := "connecting"
	for attempt := int64(1); !ss.killed; attempt++ {
		if err := ss.connect(ctx, c.options.address(), c.options["USER"], c.options["PASSWORD"], pluginReplica); err != nil {
			if !ss.killed {
				s.reportConnectError(c, verb, attempt, err)
			}
		} else if ss.useConnection(c) {
			verb, attempt = "reconnecting", 0
			s.waitUntil(reconnectTime, func() bool { return ss.killed })
			continue
		}

		if limit := c.options.number("RETRY_COUNT"); limit > 0 && attempt >= limit {
			return
		}
		s.waitUntil(max(c.options.seconds("CONNECT_RETRY"), time.Second), func() bool { return ss.killed })
	}
}

// useConnection receives events until the connection ends, and reports whether the thread should reconnect at once.
func (ss *session) useConnection(c *channel) bool {
	s := ss.server
	err := ss.receiveEvents(c)
	ss.source.hangUp()
	if ss.killed && c.connected && c.semiSync && s.engine == MariaDB {
		ss.killDumpThread(c)
	}
	c.connected = false

	switch {
	case ss.killed, errors.Is(err, errNotRegistered):
		return false
	case errors.Is(err, errReceiverFailed):
		ss.kill()
		return false
	}
	s.logf("the I/O thread has lost its connection: %v", err)
	ss.state = pick(s.engine, "Reconnecting after a failed source event read", "Reconnecting after a failed master event read")
	return true
}

// killConnectionTimeout is how long STOP SLAVE waits for a source that does not answer (measured on 10.11.18). That is
// less than rpl_semi_sync_slave_kill_conn_timeout, which 11.8 waits out.
const killConnectionTimeout = 2 * time.Second

// killDumpThread logs in to the source once more to end the dump thread, as a stopping semi-sync replica of MariaDB does.
func (ss *session) killDumpThread(c *channel) {
	ctx, cancel := context.WithTimeout(ss.server.life, killConnectionTimeout)
	defer cancel()
	if ss.connect(ctx, c.options.address(), c.options["USER"], c.options["PASSWORD"], pluginReplica) != nil {
		return
	}
	id := c.source.Session
	ss.server.unlocked(func() {
		if ss.source.sendJSON(comProcessKill, id) == nil {
			_, _ = ss.source.read()
		}
	})
}

// connect opens ss.source and logs in.
func (ss *session) connect(ctx context.Context, address, user, password, plugin string) (err error) {
	s := ss.server
	timeout := s.netTimeout()
	var source *wire
	s.unlocked(func() {
		var conn net.Conn
		if conn, err = (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address); err != nil {
			return
		}
		source = newWire(ctx, conn)
		_ = conn.SetReadDeadline(time.Now().Add(timeout))
		if err = source.logIn(user, password, plugin); err != nil {
			source.hangUp()
		}
	})
	ss.source = source
	return err
}

func (s *Server) reportConnectError(c *channel, verb string, attempt int64, err error) {
	cause, refused := errors.AsType[*Error](err)
	if !refused {
		cause = &Error{2013, "Lost connection to server at 'reading initial communication packet'"}
		if failure, isNetwork := errors.AsType[*net.OpError](err); isNetwork && failure.Op == "dial" {
			cause = &Error{2003, "Can't connect to server on '" + c.options.address() + "' (" + failure.Err.Error() + ")"}
		}
	}

	o := c.options
	if s.engine == MySQL {
		s.fail(&c.receiver, cause.Number, "Error %s to source '%s@%s'. This was attempt %d/%s, with a delay of %s seconds between attempts. Message: %s",
			verb, o["USER"], o.address(), attempt, o["RETRY_COUNT"], o["CONNECT_RETRY"], cause.Message)
		return
	}
	s.fail(&c.receiver, cause.Number, "error %s to master '%s@%s' - retry-time: %s  maximum-retries: 100000  message: %s",
		verb, o["USER"], o.address(), o["CONNECT_RETRY"], cause.Message)
}

// receiveEvents requests the binary log, and copies it to the relay log until the connection ends.
func (ss *session) receiveEvents(c *channel) (err error) {
	s := ss.server
	if err := ss.requestDump(c); err != nil {
		return err
	}

	for {
		var event dumpEvent
		timeout := s.netTimeout()
		s.unlocked(func() { err = ss.source.readJSON(timeout, &event) })
		if refusal, refused := errors.AsType[*Error](err); refused {
			return s.reportRefusal(c, refusal)
		}
		if err != nil || ss.killed {
			return err
		}
		if !c.connected {
			s.logf("the I/O thread has connected to %s, with semi-sync %s", c.options.address(), onOff(c.semiSync))
			c.connected = true
			ss.state = pick(s.engine, "Waiting for source to send event", "Waiting for master to send event")
		}

		s.queueEvent(c, event)
		if event.NeedsAck && !ss.killed {
			s.unlocked(func() {
				if s.hooks.LosesAck == nil || !s.hooks.LosesAck() {
					err = ss.source.sendJSON(packetOK, event.End)
				}
			})
		}
		if err != nil {
			return err
		}
	}
}

func (ss *session) requestDump(c *channel) (err error) {
	s := ss.server
	request := dumpRequest{
		ServerID: s.serverID(), UUID: s.text("server_uuid"), Host: s.text("report_host"), Port: s.number("report_port"),
		Has: s.data.executed.Union(c.retrieved), After: c.ioPos, Strict: s.isOn("gtid_strict_mode"),
		SemiSync: s.isSemiSyncReplica(), Heartbeat: c.options.seconds("HEARTBEAT_PERIOD"),
	}
	var source dumpGreeting
	s.unlocked(func() {
		if err = ss.source.sendJSON(comBinlogDumpGTID, request); err == nil {
			err = ss.source.readJSON(0, &source)
		}
	})
	if err != nil {
		return err
	}

	// Until its I/O thread stops, MySQL expects the semi-sync header that it has not asked for this time.
	if s.engine == MySQL && c.semiSync && !request.SemiSync {
		s.fail(&c.receiver, 13117, "Fatal error: Failed to run 'after_read_event' hook")
		return errReceiverFailed
	}

	c.source = source
	c.semiSync = source.SemiSync
	c.receiver.clearError()
	if source.ServerID == request.ServerID || source.UUID != "" && source.UUID == request.UUID {
		s.fail(&c.receiver, pick[uint16](s.engine, 13117, 1593), "Fatal error: The replica I/O thread stops because source and replica have equal server %s",
			yesNo(source.ServerID == request.ServerID, "ids", "UUIDs"))
		return errReceiverFailed
	}
	return nil
}

func (s *Server) reportRefusal(c *channel, refusal *Error) error {
	if refusal.Number != 1236 {
		s.fail(&c.receiver, pick[uint16](s.engine, 13120, 1597), "%s failed: %s (Errno: %d)",
			pick(s.engine, "Source command COM_REGISTER_REPLICA", "Master command COM_REGISTER_SLAVE"), refusal.Message, refusal.Number)
		return errNotRegistered
	}
	s.fail(&c.receiver, pick[uint16](s.engine, 13114, 1236), "Got fatal error 1236 from %s when reading data from binary log: '%s'",
		pick(s.engine, "source", "master"), refusal.Message)
	return errReceiverFailed
}

// queueEvent writes a transaction to the relay log, and shows it to the applier.
func (s *Server) queueEvent(c *channel, event dumpEvent) {
	t := event.Transaction
	if t != nil && (s.engine == MariaDB || t.ServerID != s.serverID()) {
		event.relayOffset = s.relayFile.size
		s.must(s.relayFile.append(s, s.format().Encode(*t, event.relayOffset), s.number("sync_relay_log") == 1))
		c.relay = append(c.relay, event)
		if s.engine == MySQL {
			c.retrieved = c.retrieved.Union(mysqlGTID(*t))
		} else {
			c.ioPos = c.ioPos.withPosition(mariadbGTID(*t))
		}
		s.changed.Broadcast()
	}

	c.read = event
	if len(c.relay) == 0 {
		c.applied = event
	}
}

// isOwnTransaction reports whether MariaDB skips a transaction because it has this server's id. A semi-sync replica
// applies those that its binary log lacks.
func (s *Server) isOwnTransaction(t binlogfile.Transaction) bool {
	isLost := s.isSemiSyncReplica() && s.binlog.gtids.state.last(t.Domain).Sequence < t.Sequence
	return t.ServerID == s.serverID() && !isLost
}
