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

// maxSessions limits the sessions on the server: one probes, one acts, one may hold the global read lock, and one is
// spare. A hanging statement keeps its session. One more session is opened briefly to kill such a statement.
const maxSessions = 4

// idleSessions is how many sessions stay open between probes.
const idleSessions = 2

// disconnectGrace is how long Disconnect lets running statements finish before it closes their connections.
const disconnectGrace = 200 * time.Millisecond

// Options says how to reach a server. All function fields may be nil.
type Options struct {
	Socket   string        // the path of its Unix socket
	User     string        // an account created by Grants, or root on a temporary mysqld
	Password secret.Secret // empty for auth_socket
	Timeout  time.Duration // for an ordinary statement; statements that are known to be slow have their own

	// Passwords replaces Password if that can change while the server runs. It is called for each new connection, and
	// the passwords are tried in order until one is not denied.
	Passwords func() []secret.Secret
	// MayConnect is called before each connection. If it returns an error, no connection is made, and the server counts
	// as down.
	MayConnect func(context.Context) error
	// VerifyPID is called with the id of the listening process before anything is sent to it. The id is 0 if that process
	// is not visible from here. An error prevents the login, so the process does not see the credentials.
	VerifyPID func(pid int) error
	// IsExternal reports whether a channel belongs in [state.Observation.External].
	IsExternal func(*state.SourceStatus) bool
	// DonorAccount returns the account at localhost through which this server is being cloned now, or "". A
	// switchover does not disconnect its sessions.
	DonorAccount func() string
	// ReplicaStart returns what the files of a MariaDB server show about its start. It is called for a server that does
	// not replicate, and must not block.
	ReplicaStart func(state.Observation) ReplicaStart

	Logger *slog.Logger
}

// Server is a client of one mysqld. It is safe for concurrent use.
type Server struct {
	opts     Options
	db       *sql.DB // the pool of ordinary sessions
	killPool *sql.DB // one short-lived session at a time, which kills a timed-out statement

	life     context.Context // cancelled by Disconnect
	endLife  context.CancelFunc
	inFlight sync.WaitGroup // running statements and connection attempts, including abandoned ones

	hung atomic.Int32 // the number of abandoned statements that are still running
	// reserve has sessions of its own; see urgent. It is nil in the reserve itself.
	reserve *Server

	*shared

	mu           sync.Mutex
	opening      int // the number of connection attempts in progress
	disconnected bool
	identified   map[any]connIdentity // the open connections, keyed by the driver's connection
}

// shared is the state that a Server has in common with its reserve.
type shared struct {
	socket   socketFile
	verified verifiedSource // which server the source is, on MariaDB
	origin   *readOnlyOrigin
	grants   seenGrants
	// oldestLog is MariaDB's oldest usable binary log, while earlier ones in its index are missing; otherwise nil.
	oldestLog atomic.Pointer[string]
	plugins   atomic.Pointer[pluginList] // nil until first read
}

// Open prepares a Server without connecting. Each method connects when it is called, and returns an error if it cannot.
// The Server includes a second one, s.reserve, whose connections stay free for probing and fencing.
func Open(opts Options) (*Server, error) {
	switch {
	case opts.Socket == "":
		return nil, errors.New("open server: no socket")
	case opts.User == "":
		return nil, errors.New("open server: no user")
	case opts.Timeout <= 0:
		return nil, errors.New("open server: timeout must be positive")
	case opts.Logger == nil:
		return nil, errors.New("open server: no logger")
	}

	s := newServer(opts, &shared{socket: socketFile{path: opts.Socket}, origin: newReadOnlyOrigin()})
	s.reserve = newServer(opts, s.shared)
	return s, nil
}

// newServer creates a Server with two connection pools of its own: one for ordinary sessions, and one for killing
// statements that have timed out. The parameter common holds the state that all Servers for the same mysqld share, such
// as its socket file.
func newServer(opts Options, common *shared) *Server {
	s := &Server{opts: opts, shared: common, identified: map[any]connIdentity{}}
	s.life, s.endLife = context.WithCancel(context.Background())
	connector := connector{s, driverConfig(opts)}

	s.db = sql.OpenDB(connector)
	s.db.SetMaxOpenConns(maxSessions)
	s.db.SetMaxIdleConns(idleSessions)
	s.db.SetConnMaxIdleTime(time.Minute)
	s.db.SetConnMaxLifetime(time.Minute) // a session keeps the privileges that it had when it began

	s.killPool = sql.OpenDB(connector)
	s.killPool.SetMaxOpenConns(1)
	s.killPool.SetMaxIdleConns(-1)
	return s
}

// urgent returns the Server to use for probing and fencing, which must not wait for a free session. That is s itself,
// unless its sessions are nearly used up or several of them hang. It is then s.reserve, which has its own connection
// pool. Background work can occupy all sessions: on a hung disk its statements never end, and with many tables they
// take seconds.
func (s *Server) urgent() *Server {
	if s.reserve != nil && (s.hung.Load() >= maxSessions/2 || s.db.Stats().InUse >= maxSessions-1) {
		return s.reserve
	}
	return s
}

// driverConfig returns the driver's configuration for sessions over the Unix socket. They write no binary log, and do
// not depend on the server's defaults.
func driverConfig(opts Options) *mysql.Config {
	conf := mysql.NewConfig()
	conf.Net, conf.Addr = "unix", opts.Socket
	conf.User = opts.User
	conf.InterpolateParams = true // CHANGE REPLICATION SOURCE cannot be prepared
	conf.Logger = &mysql.NopLogger{}
	conf.ConnectionAttributes = "program_name:resilver"
	conf.Params = commonSettings()
	return conf
}

// passwords returns the passwords to try, in order. There is at least one, which may be empty.
func (s *Server) passwords() []secret.Secret {
	if s.opts.Passwords != nil {
		if all := s.opts.Passwords(); len(all) > 0 {
			return all
		}
	}
	return []secret.Secret{s.opts.Password}
}

// registerWork counts a starting statement or connection attempt in s.inFlight, the wait group that Disconnect waits
// for. It fails after Disconnect. It also refuses a connection attempt while maxSessions earlier ones are still in
// progress.
func (s *Server) registerWork(isConnectionAttempt bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.disconnected:
		return fmt.Errorf("%w: disconnected", ErrDown)
	case isConnectionAttempt && s.opening >= maxSessions:
		return fmt.Errorf("%w: earlier connection attempts are still hanging", ErrStatementTimeout)
	case isConnectionAttempt:
		s.opening++
	}
	s.inFlight.Add(1)
	return nil
}

// Disconnect closes all sessions, which ends their statements and releases their locks. Running statements get
// disconnectGrace to finish before their connections are closed. Disconnect also closes s.reserve, the spare connection
// pool for probing and fencing.
func (s *Server) Disconnect() error {
	s.mu.Lock()
	s.disconnected = true
	s.mu.Unlock()

	// Sessions that are idle, or soon will be, are closed cleanly, because the server logs every aborted connection. If
	// the server has already exited, closing fails with an error that does not matter.
	if err := errors.Join(s.db.Close(), s.killPool.Close()); err != nil {
		s.opts.Logger.Debug("disconnect", "error", err)
	}

	forceClose := time.AfterFunc(disconnectGrace, s.endLife)
	defer forceClose.Stop()
	s.inFlight.Wait()
	s.endLife()

	if s.reserve != nil {
		defer s.socket.release()
		return s.reserve.Disconnect()
	}
	return nil
}

// closeIdleSessions closes the pool's idle connections, so that the next caller gets a new session with the account's
// current privileges. An existing session keeps the privileges that it had when it began.
func (s *Server) closeIdleSessions() {
	s.db.SetMaxIdleConns(0)
	s.db.SetMaxIdleConns(idleSessions)
}
