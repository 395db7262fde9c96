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

	"github.com/go-sql-driver/mysql"

	"resilver/config/secret"
	"resilver/watchdog/series"
	"resilver/watchdog/sys/unixhttp"
)

// socketConn is a connection to the server that ends with Disconnect, whatever runs
// over it. A context given to each statement would do the same, but wake the
// driver and database/sql for every one: three times as much as a probe of an
// idle cluster costs otherwise.
type socketConn struct {
	*net.UnixConn
	stopAutoClose func() bool
	listenerPID   int // the process that listened when it was made; 0: not to be seen from here
	closed        atomic.Bool
}

func (l *socketConn) Close() error {
	l.closed.Store(true)
	l.stopAutoClose()
	return l.UnixConn.Close()
}

// dial connects to the socket for as long as the Server lives.
func (s *Server) dial(ctx context.Context) (*socketConn, error) {
	if s.o.MayConnect != nil {
		if err := s.o.MayConnect(ctx); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDown, err)
		}
	}
	conn, err := s.socket.dial(ctx)
	if err != nil {
		return nil, err
	}
	socket := conn.(*net.UnixConn) // a dialler of unix sockets makes no other
	l := &socketConn{UnixConn: socket, stopAutoClose: context.AfterFunc(s.life, func() { _ = socket.Close() })}
	if peer, err := unixhttp.Peer(socket); err == nil {
		l.listenerPID = int(peer.Pid)
	}
	if s.o.VerifyPID != nil {
		if err := s.o.VerifyPID(l.listenerPID); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// disguise makes a server another series', in tests alone; see mysql80.go.
var disguise func(driver.Conn) driver.Conn

// connector makes the driver's connections, and knows the line beneath each.
type connector struct {
	server *Server
	conf   *mysql.Config
}

func (connector) Driver() driver.Driver { return mysql.MySQLDriver{} }

// errnoAccessDenied is ER_ACCESS_DENIED_ERROR.
const errnoAccessDenied = 1045

func (c connector) Connect(ctx context.Context) (conn driver.Conn, err error) {
	for _, password := range c.server.passwords() {
		if conn, err = c.logIn(ctx, password); errno(err) != errnoAccessDenied {
			break
		}
	}
	return conn, err
}

func (c connector) logIn(ctx context.Context, password secret.Secret) (driver.Conn, error) {
	var l *socketConn
	conf := c.conf.Clone()
	conf.Passwd = password.Reveal()
	conf.DialFunc = func(ctx context.Context, _, _ string) (_ net.Conn, err error) {
		if l, err = c.server.dial(ctx); err != nil {
			return nil, err
		}
		return l, nil
	}
	made, err := mysql.NewConnector(conf)
	if err != nil {
		return nil, err
	}
	conn, err := made.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if disguise != nil {
		conn = disguise(conn)
	}
	c.server.mu.Lock()
	defer c.server.mu.Unlock()
	maps.DeleteFunc(c.server.identified, func(_ any, known connIdentity) bool { return known.socket.closed.Load() })
	c.server.identified[conn] = connIdentity{socket: l}
	return conn, nil
}

// connIdentity is what never changes in the life of a connection.
type connIdentity struct {
	socket  *socketConn
	id      uint64 // CONNECTION_ID(); 0: not asked yet
	version version
}

// ListenerPID is the process that listens on the server's socket, as one that
// answers now. The kernel knows it of each connection (SO_PEERCRED, unix(7)); one
// made only to ask for it, and given up before a login, is a line in the server's
// error log, and is for a server that answers no session. It is 0 where that process
// cannot be seen from here.
func (s *Server) ListenerPID(ctx context.Context) (int, error) {
	pid, err := inSession(ctx, s, func(ss *session) (int, error) {
		_, err := ss.query(ctx, "ping mysqld", "SELECT 1")
		return ss.socket.listenerPID, err
	})
	if err == nil {
		return pid, nil
	}
	l, err := s.dial(ctx)
	if err != nil {
		return 0, err
	}
	return l.listenerPID, l.Close()
}

// identify asks a connection which one it is, and of what server: once, for as
// long as it lives.
func (s *Server) identify(ctx context.Context, conn *sql.Conn) (connIdentity, error) {
	var key any // the driver's own connection, by address
	if err := conn.Raw(func(c any) error { key = c; return nil }); err != nil {
		return connIdentity{}, err
	}
	s.mu.Lock()
	known := s.identified[key]
	s.mu.Unlock()
	if known.id != 0 {
		return known, nil
	}
	var text, comment string
	row := conn.QueryRowContext(ctx, "SELECT CONNECTION_ID(), VERSION(), @@version_comment")
	if err := row.Scan(&known.id, &text, &comment); err != nil {
		return connIdentity{}, err
	}
	var err error
	if known.version, err = parseVersion(text, comment); err != nil {
		return connIdentity{}, err
	}
	if err := configureSession(ctx, conn, known.version); err != nil {
		return connIdentity{}, err
	}
	if series.Has(known.version.flavor, known.version.number, series.Variable, binlogEngineVariable) {
		if err := checkBinlogIsFileBased(ctx, conn, binlogEngineVariable); err != nil {
			return connIdentity{}, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.identified[key] = known
	return known, nil
}

// binlogEngineVariable is the variable by which MariaDB keeps its binary log inside an engine: then
// there is no index of its files, no position in them, and no BINLOG_GTID_POS.
const binlogEngineVariable = "binlog_storage_engine"

// checkBinlogIsFileBased refuses a server whose binary log an engine keeps.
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

// ProbeSocket reports whether the server greets a new connection. It does so even while a lock or a full disk
// blocks its statements.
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
