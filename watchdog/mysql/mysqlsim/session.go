package mysqlsim

import (
	"errors"
	"net"
	"slices"
	"time"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// session is a row of the process list: a client's connection, or a replication thread.
type session struct {
	server  *Server
	id      uint64
	conn    *wire // a client's connection; nil for a replication thread
	source  *wire // the I/O thread's connection
	role    role
	user    string
	address string // host:port, or localhost
	account account
	schema  string

	command string
	state   string
	since   time.Time
	query   string
	queryID uint64

	interrupted   bool // by KILL QUERY or KILL CONNECTION
	killed        bool
	onInterrupt   func() // cancels its network I/O
	stopRequested bool   // by STOP REPLICA, for an applier

	variables     map[string]sqleval.Value
	userVariables map[string]sqleval.Value

	tx          *transaction
	gtid        binlogfile.Transaction // only its GTID, which the session owns
	writing     bool                   // it runs a statement that the global read lock waits for
	committing  bool                   // it holds the commit lock
	committed   bool                   // its client has not been told of a commit yet
	readLock    lockState
	backupStage backupStage

	dump *dumpThread
}

type role int

const (
	roleClient role = iota
	roleReceiver
	roleApplier
)

const userUnauthenticated = "unauthenticated user"

// reply is the result of a statement. Without columns it is an OK.
type reply struct {
	sqleval.Result
	affected int
}

func (s *Server) newSession(role role, user, command string) *session {
	s.lastID++
	ss := &session{
		server: s, id: s.lastID, role: role, user: user, command: command, since: time.Now(),
		variables: map[string]sqleval.Value{}, userVariables: map[string]sqleval.Value{},
	}
	s.sessions = append(s.sessions, ss)
	return ss
}

func (ss *session) isApplier() bool { return ss.role == roleApplier }

// end removes the session, which releases its locks.
func (ss *session) end() {
	s := ss.server
	if s.dead {
		return
	}
	ss.kill()
	ss.endTransaction()
	s.sessions = slices.DeleteFunc(slices.Clone(s.sessions), func(other *session) bool { return other == ss })
	if ss.dump != nil {
		s.reviewSemiSync()
	}
}

// kill disconnects the session at once. It ends when its statement does.
func (ss *session) kill() {
	ss.killed = true
	for _, w := range []*wire{ss.conn, ss.source} {
		if w != nil {
			w.hangUp()
		}
	}
	ss.interrupt()
}

// interrupt ends the statement, if it can be ended.
func (ss *session) interrupt() {
	ss.interrupted = true
	if ss.onInterrupt != nil {
		ss.onInterrupt()
	}
	ss.server.changed.Broadcast()
}

// accept serves a listener until it is closed. It is called without the lock.
func (s *Server) accept(listener net.Listener, overSocket bool) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		address := "localhost"
		if !overSocket {
			address = conn.RemoteAddr().String()
		}
		w := newWire(s.life, conn)
		s.spawn(func() { s.serve(w, address) })
	}
}

func (s *Server) serve(conn *wire, address string) {
	ss := s.newSession(roleClient, userUnauthenticated, "Connect")
	ss.conn, ss.address = conn, address
	defer ss.end()
	if s.stopping || ss.handshake() != nil {
		return
	}

	for !ss.killed {
		ss.command, ss.state, ss.query, ss.since = "Sleep", "", "", time.Now()
		var payload []byte
		var err error
		s.unlocked(func() { payload, err = conn.read() })
		if err != nil || ss.killed || ss.runCommand(payload[0], payload[1:]) != nil {
			return
		}
	}
}

func (ss *session) handshake() (err error) {
	s := ss.server
	var l login
	s.unlocked(func() {
		var payload []byte
		if err = ss.conn.send(greeting(s.engine, ss.id)); err != nil {
			return
		}
		if payload, err = ss.conn.read(); err == nil {
			l, err = parseLogin(payload)
		}
	})
	if err != nil {
		return err
	}

	err = ss.authenticate(l)
	if s.hooks.Login != nil && l.plugin != pluginBackup {
		s.unlocked(func() { s.hooks.Login(l.user, ss.address, l.plugin == pluginReplica, err) })
	}
	return errors.Join(err, ss.respond(reply{}, err))
}

func (ss *session) host() string {
	if host, _, err := net.SplitHostPort(ss.address); err == nil {
		return host
	}
	return ss.address
}

// authenticate accepts or refuses a login. An account with socket authentication accepts any process on the socket.
func (ss *session) authenticate(l login) error {
	s := ss.server
	a, found := s.data.findAccount(l.user, ss.host())
	switch {
	case l.plugin == pluginBackup:
		a = rootAccount(s.engine)
	case !found, a.usesSocket() && ss.address != "localhost", !a.usesSocket() && !a.acceptsAnswer(l.answer):
		return sqlError(1045, "Access denied for user '%s'@'%s' (using password: %s)", l.user, ss.host(), yesNo(len(l.answer) > 0, "YES", "NO"))
	case a.locked && s.engine == MySQL:
		return sqlError(3118, "Access denied for user '%s'@'%s'. Account is locked.", l.user, ss.host())
	case a.locked:
		return sqlError(4151, "Access denied, this account is locked")
	case s.isOn("offline_mode") && !a.isAdmin():
		return sqlError(3032, "The server is currently in offline mode")
	case s.connections() > s.number("max_connections")+boolValue(a.isAdmin()):
		return sqlError(1040, "Too many connections")
	}
	ss.account, ss.user, ss.schema = a, l.user, l.schema
	return nil
}

func (s *Server) connections() (count int64) {
	for _, ss := range s.sessions {
		count += boolValue(ss.conn != nil)
	}
	return count
}

// runCommand runs a command and replies. An error ends the session.
func (ss *session) runCommand(command byte, argument []byte) error {
	ss.interrupted = false
	ss.since = time.Now()
	switch command {
	case comQuit:
		return ErrDisconnect
	case comPing:
		return ss.respond(reply{}, nil)
	case comInitDB:
		ss.schema = string(argument)
		return ss.respond(reply{}, nil)
	case comQuery:
		return ss.respond(ss.runQuery(string(argument)))
	case comBinlogDumpGTID:
		return errors.Join(ss.respond(reply{}, ss.serveDump(argument)), ErrDisconnect)
	case comProcessKill:
		ss.killOwnDump(argument)
		return ss.respond(reply{}, nil)
	case comClone:
		return ss.serveClone()
	}
	err := unknown("the command %#x; prepared statements need interpolateParams", command)
	ss.server.reportUnknown(string(argument), err)
	return ss.respond(reply{}, err)
}

func (s *Server) reportUnknown(text string, err error) {
	if err == nil || s.hooks.Unknown == nil {
		return
	}
	if _, modelled := asError(err); !modelled {
		s.unlocked(func() { s.hooks.Unknown(text, err) })
	}
}

// runQuery runs a statement between the hooks.
func (ss *session) runQuery(text string) (result reply, err error) {
	s := ss.server
	statement := Statement{Session: ss.id, User: ss.user, Text: text, Changes: changesState(text)}
	s.lastQueryID++
	ss.command, ss.query, ss.queryID = "Query", text, s.lastQueryID
	ss.state = "executing"
	if s.hooks.Before != nil {
		s.unlocked(func() { err = s.hooks.Before(statement) })
	}
	switch {
	case err != nil:
		return reply{}, err
	case ss.interrupted:
		return reply{}, errInterrupted
	}

	result, err = ss.execute(text)
	if statement.Changes {
		s.changed.Broadcast()
	}
	s.reportUnknown(text, err)

	if s.hooks.After != nil {
		s.unlocked(func() {
			if injected := s.hooks.After(statement, err); injected != nil {
				err = injected
			}
		})
	}
	return result, err
}

// respond sends a reply, or the failure in its place. It returns an error if the connection is lost.
func (ss *session) respond(result reply, failure error) (err error) {
	if ss.killed || errors.Is(failure, ErrDisconnect) {
		return ErrDisconnect
	}
	ss.server.unlocked(func() {
		if failure == nil {
			err = ss.conn.sendReply(result)
			return
		}
		sent, _ := asError(failure)
		err = ss.conn.sendError(sent)
	})
	ss.committed = false
	if ss.server.stopping {
		ss.server.changed.Broadcast()
	}
	return err
}
