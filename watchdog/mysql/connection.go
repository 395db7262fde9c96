package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"maps"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/config/secret"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/unixhttp"
)

// socketConn is a connection to the server that [Server.Disconnect] closes, even while a statement runs on it.
//
// Passing a context to each statement would achieve the same, but it wakes goroutines in the driver and in database/sql
// every time. That triples the cost of probing an idle cluster.
type socketConn struct {
	*net.UnixConn
	stopAutoClose func() bool // cancels the closing by Disconnect
	listenerPID   int         // the process that listened when the connection was made; 0 if it is not visible from here
	closed        atomic.Bool
}

// Close closes the socket and marks it as closed. It also cancels the automatic close that [Server.Disconnect] would
// trigger.
func (c *socketConn) Close() error {
	c.closed.Store(true)
	c.stopAutoClose()
	return c.UnixConn.Close()
}

// dial connects to the server's Unix socket. Two optional callbacks can refuse the connection: Options.MayConnect is
// asked beforehand, and Options.VerifyPID then checks the process that listens on the socket. [Server.Disconnect]
// closes the connection if it is still open by then.
func (s *Server) dial(ctx context.Context) (*socketConn, error) {
	if s.opts.MayConnect != nil {
		if err := s.opts.MayConnect(ctx); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDown, err)
		}
	}

	dialed, err := s.socket.dial(ctx)
	if err != nil {
		return nil, err
	}
	socket := dialed.(*net.UnixConn) // dialling a Unix socket returns no other type
	conn := &socketConn{
		UnixConn:      socket,
		stopAutoClose: context.AfterFunc(s.life, func() { _ = socket.Close() }),
	}

	if peer, err := unixhttp.Peer(socket); err == nil {
		conn.listenerPID = int(peer.Pid)
	}
	if s.opts.VerifyPID != nil {
		if err := s.opts.VerifyPID(conn.listenerPID); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	return conn, nil
}

// disguise wraps a connection so that the server seems to be of another release series. It is nil except in test
// builds; see mysql80.go.
var disguise func(driver.Conn) driver.Conn

// connector opens the connections of database/sql, and records the socket beneath each of them.
type connector struct {
	server *Server
	conf   *mysql.Config
}

func (connector) Driver() driver.Driver { return mysql.MySQLDriver{} }

// errnoAccessDenied is ER_ACCESS_DENIED_ERROR.
const errnoAccessDenied = 1045

// Connect tries the account's passwords in order, until the server no longer answers "access denied".
func (c connector) Connect(ctx context.Context) (conn driver.Conn, err error) {
	for _, password := range c.server.passwords() {
		conn, err = c.logIn(ctx, password)
		if errno(err) != errnoAccessDenied {
			break
		}
	}
	return conn, err
}

// logIn opens a connection to mysqld with the given password. It records the connection and its Unix socket in
// Server.identified, the map of open connections. It also removes the closed connections from that map.
func (c connector) logIn(ctx context.Context, password secret.Secret) (driver.Conn, error) {
	var socket *socketConn
	conf := c.conf.Clone()
	conf.Passwd = password.Reveal()
	conf.DialFunc = func(ctx context.Context, _, _ string) (_ net.Conn, err error) {
		if socket, err = c.server.dial(ctx); err != nil {
			return nil, err
		}
		return socket, nil
	}

	driverConnector, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, err
	}
	connectedAt := time.Now()
	conn, err := driverConnector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if disguise != nil { // set only in test builds, to fake another server version
		conn = disguise(conn)
	}

	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	maps.DeleteFunc(c.server.identified, func(_ any, identity connIdentity) bool { return identity.socket.closed.Load() })
	c.server.identified[conn] = connIdentity{socket: socket, connectedAt: connectedAt}
	return conn, nil
}

// connIdentity holds the facts about a connection that never change while it is open.
type connIdentity struct {
	socket  *socketConn
	id      uint64 // CONNECTION_ID(); 0 until identify has read it
	version version
	runID   state.RunID
	// connectedAt is when the connection's login began.
	connectedAt time.Time
}

// ListenerPID returns the id of the process that now listens on the server's socket, or 0 if that process is not
// visible from here.
//
// The kernel reports the id for each connection (SO_PEERCRED in unix(7)), so it is normally taken from a working
// session. If there is none, a connection is opened just for this. That is the last resort, because closing a
// connection before the login adds a line to the server's error log.
func (s *Server) ListenerPID(ctx context.Context) (int, error) {
	pid, err := inSession(ctx, s, func(ss *session) (int, error) {
		_, err := ss.query(ctx, "ping mysqld", "SELECT 1")
		return ss.socket.listenerPID, err
	})
	if err == nil {
		return pid, nil
	}

	conn, err := s.dial(ctx)
	if err != nil {
		return 0, err
	}
	return conn.listenerPID, conn.Close()
}

// identify returns a connection's id and the server's version. On the first call for a connection it reads them, sets
// the session's variables, and checks that the server is supported. Later calls use the cached result.
func (s *Server) identify(ctx context.Context, conn *sql.Conn) (connIdentity, error) {
	var driverConn any // only its address is used, as the cache key
	err := conn.Raw(func(raw any) error {
		driverConn = raw
		return nil
	})
	if err != nil {
		return connIdentity{}, err
	}

	s.mu.Lock()
	identity := s.identified[driverConn]
	s.mu.Unlock()
	if identity.id != 0 {
		return identity, nil
	}

	var versionText, versionComment string
	row := conn.QueryRowContext(ctx, "SELECT CONNECTION_ID(), VERSION(), @@version_comment")
	if err := row.Scan(&identity.id, &versionText, &versionComment); err != nil {
		return connIdentity{}, err
	}
	if identity.version, err = parseVersion(versionText, versionComment); err != nil {
		return connIdentity{}, err
	}

	// The next statement shows that the process has not exited meanwhile, and so left its pid to another.
	if identity.runID, err = readRunID(ctx, conn, identity.socket.listenerPID); err != nil {
		return connIdentity{}, err
	}
	if err := configureSession(ctx, conn, identity.version); err != nil {
		return connIdentity{}, err
	}
	if series.Has(identity.version.flavor, identity.version.number, series.Variable, binlogEngineVariable) {
		if err := checkBinlogIsFileBased(ctx, conn, binlogEngineVariable); err != nil {
			return connIdentity{}, err
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.identified[driverConn] = identity
	return identity, nil
}

// binlogEngineVariable makes MariaDB store its binary log in a storage engine. The log then has no index file, no file
// positions and no BINLOG_GTID_POS.
const binlogEngineVariable = "binlog_storage_engine"

// checkBinlogIsFileBased returns ErrVersion if the binary log is on and is stored in a storage engine instead of files.
// The variable argument names the global variable that selects such an engine.
func checkBinlogIsFileBased(ctx context.Context, conn *sql.Conn, variable string) error {
	var engine string
	err := conn.QueryRowContext(ctx, `SELECT VARIABLE_VALUE FROM information_schema.GLOBAL_VARIABLES
		WHERE VARIABLE_NAME = ? AND VARIABLE_VALUE <> '' AND @@GLOBAL.log_bin`, strings.ToUpper(variable)).Scan(&engine)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return nil
	case err != nil:
		return err
	}
	return fmt.Errorf("%w: its binary log is stored in %s, and resilver reads only file-based binary logs; the existing log cannot be converted, so first remove %s from the replicas' option files, restart them one by one, and promote one of them", ErrVersion, engine, variable)
}

// ProbeSocket reports whether mysqld sends its greeting on a new connection to its socket. mysqld sends the greeting
// even while a lock or a full disk blocks its statements.
func (s *Server) ProbeSocket(ctx context.Context) bool {
	conn, err := s.socket.dial(ctx)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}
