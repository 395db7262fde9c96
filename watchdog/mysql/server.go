package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/config/secret"
	"resilver/watchdog/state"
)

// maxSessions bounds the sessions in the server: one observes, one acts, one
// may hold the global read lock, and one is spare. Statements that hang keep
// theirs. One more is opened, and closed at once, to kill such a statement.
const maxSessions = 4

// idleSessions are kept open between probes.
const idleSessions = 2

// disconnectGrace is how long statements under way may take to end by themselves when
// the Server does.
const disconnectGrace = 200 * time.Millisecond

// Options says how to reach a server.
type Options struct {
	Socket   string        // path of its unix socket
	User     string        // an account of Grants, or root on a scratch server
	Password secret.Secret // empty for auth_socket
	Timeout  time.Duration // of one ordinary statement; those known to be slow have their own
	// Passwords stand in for Password where that changes while the server runs. They are asked
	// for at each new connection, and tried in order while they are denied. It may be nil.
	Passwords func() []secret.Secret
	// MayConnect is asked before each connection; an error is a server that is
	// down, and to be left so. It may be nil.
	MayConnect func(context.Context) error
	// VerifyPID is told which process listens, 0 where it cannot be seen from here, before
	// anything is sent to it; an error keeps the login to us. It may be nil.
	VerifyPID func(pid int) error
	// IsExternal reports whether a channel belongs in [state.Observation.External]. It may be nil.
	IsExternal func(*state.SourceStatus) bool
	// DonorAccount returns the account at localhost through which this server is being cloned now, or "". A
	// switchover does not disconnect its sessions. It may be nil.
	DonorAccount func() string
	// ReplicaStart is asked about a MariaDB server that does not replicate. It must not block, and may be nil.
	ReplicaStart func(state.Observation) ReplicaStart
	Logger       *slog.Logger
}

// Server is one mysqld. It may be used by several goroutines at once.
type Server struct {
	opts     Options
	db       *sql.DB // sessions that work
	killPool *sql.DB // one short session at a time that kills

	life     context.Context // ends with Disconnect
	endLife  context.CancelFunc
	inFlight sync.WaitGroup // statements under way, given up or not

	hung atomic.Int32 // statements that were given up, and have not ended
	// reserve has sessions of its own; see urgent. It is nil in the reserve itself.
	reserve *Server

	*shared

	mu           sync.Mutex
	opening      int // attempts at a session under way
	disconnected bool
	identified   map[any]connIdentity // by the driver's connection, those that are open
}

// shared is the state that a Server has in common with its reserve.
type shared struct {
	socket   socketFile
	verified verifiedSource // which server the source is, on MariaDB
	origin   *readOnlyOrigin
	// oldestLog is MariaDB's oldest usable binary log, while earlier ones in its index are missing; otherwise nil.
	oldestLog atomic.Pointer[string]
}

// Open prepares a Server. It does not connect: each method does when called,
// and says so if it cannot.
func Open(o Options) (*Server, error) {
	switch {
	case o.Socket == "":
		return nil, errors.New("open server: no socket")
	case o.User == "":
		return nil, errors.New("open server: no user")
	case o.Timeout <= 0:
		return nil, errors.New("open server: timeout must be positive")
	case o.Logger == nil:
		return nil, errors.New("open server: no logger")
	}

	s := newServer(o, &shared{socket: socketFile{path: o.Socket}, origin: newReadOnlyOrigin()})
	s.reserve = newServer(o, s.shared)
	return s, nil
}

func newServer(o Options, common *shared) *Server {
	s := &Server{opts: o, shared: common, identified: map[any]connIdentity{}}
	connector := connector{s, driverConfig(o)}
	s.db, s.killPool = sql.OpenDB(connector), sql.OpenDB(connector)
	s.db.SetMaxOpenConns(maxSessions)
	s.db.SetMaxIdleConns(idleSessions)
	s.db.SetConnMaxIdleTime(time.Minute)
	s.db.SetConnMaxLifetime(time.Minute) // a session keeps the rights it had when it began
	s.killPool.SetMaxOpenConns(1)
	s.killPool.SetMaxIdleConns(-1)
	s.life, s.endLife = context.WithCancel(context.Background())
	return s
}

// urgent returns the Server for probing and fencing, which must not wait for a session. Background work can occupy
// them all: on a hung disk its statements never end, and with many tables they take seconds.
func (s *Server) urgent() *Server {
	if s.reserve != nil && (s.hung.Load() >= maxSessions/2 || s.db.Stats().InUse >= maxSessions-1) {
		return s.reserve
	}
	return s
}

// driverConfig describes sessions that write no binary log and do not depend on the server's defaults.
func driverConfig(o Options) *mysql.Config {
	c := mysql.NewConfig()
	c.Net, c.Addr = "unix", o.Socket
	c.User = o.User
	c.InterpolateParams = true // CHANGE REPLICATION SOURCE cannot be prepared
	c.Logger = &mysql.NopLogger{}
	c.ConnectionAttributes = "program_name:resilver"
	c.Params = commonSettings()
	return c
}

// passwords are those to log in with, in order: one at least, which may be empty.
func (s *Server) passwords() []secret.Secret {
	if s.opts.Passwords != nil {
		if all := s.opts.Passwords(); len(all) > 0 {
			return all
		}
	}
	return []secret.Secret{s.opts.Password}
}

// registerWork counts a statement, or an attempt at a session, as under way.
func (s *Server) registerWork(session bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.disconnected:
		return fmt.Errorf("%w: disconnected", ErrDown)
	case session && s.opening >= maxSessions:
		return fmt.Errorf("%w: earlier connection attempts are still hanging", ErrStatementTimeout)
	case session:
		s.opening++
	}
	s.inFlight.Add(1)
	return nil
}

// Disconnect ends all sessions, and with them their statements and locks.
func (s *Server) Disconnect() error {
	s.mu.Lock()
	s.disconnected = true
	s.mu.Unlock()
	// Those that are idle say goodbye, and those that soon will be: a server
	// logs each that just goes. Sessions of a server that went first end with an
	// error that says nothing.
	if err := errors.Join(s.db.Close(), s.killPool.Close()); err != nil {
		s.opts.Logger.Debug("disconnect", "error", err)
	}
	hangs := time.AfterFunc(disconnectGrace, s.endLife)
	defer hangs.Stop()
	s.inFlight.Wait()
	s.endLife()
	if s.reserve != nil {
		defer s.socket.release()
		return s.reserve.Disconnect()
	}
	return nil
}

// closeIdleSessions closes the idle sessions, so that the next one begins anew: a session
// keeps the rights that its account had when it began.
func (s *Server) closeIdleSessions() {
	s.db.SetMaxIdleConns(0)
	s.db.SetMaxIdleConns(idleSessions)
}
