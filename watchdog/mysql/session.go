package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"
)

// killGrace is how long a killed statement may take to end.
const killGrace = 3 * time.Second

// session is a connection that is checked out of the pool. The server's version is known.
type session struct {
	server *Server
	conn   *sql.Conn
	connIdentity
	// abandoned means that a statement has timed out, so the connection must not be used again. The goroutine that waits
	// for that statement closes it.
	abandoned bool
	// denied means that a statement lacked a privilege. The connection is not reused, because the privilege may be
	// granted at any time, but only new sessions would get it.
	denied bool
	// hasTempTablespace means that a statement has used a temporary table on disk. The connection is not reused, because it
	// might then be closed while the disk is full; see plugins.go.
	hasTempTablespace bool
	// hasSharedSavepoint is set by setSharedSavepoint.
	hasSharedSavepoint bool
}

// session takes a connection from the pool and returns it as a session. It gives up after Options.Timeout.
//
// A connection attempt that has timed out continues in the background, and its connection then goes to the pool. While
// maxSessions attempts are still in progress, session fails at once.
func (s *Server) session(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	if err := s.registerWork(true); err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.opts.Socket, err)
	}

	type result struct {
		ss  *session
		err error
	}
	done := make(chan result)
	callerGone := make(chan struct{})
	go func() {
		defer s.inFlight.Done()
		ss, err := s.connect()

		s.mu.Lock()
		s.opening--
		s.mu.Unlock()

		select {
		case done <- result{ss, err}:
		case <-callerGone:
			if ss != nil {
				ss.release()
			}
		}
	}()

	select {
	case opened := <-done:
		return opened.ss, opened.err
	case <-ctx.Done():
		close(callerGone)
		return nil, fmt.Errorf("connect to %s: %w", s.opts.Socket, s.classify(context.Cause(ctx)))
	}
}

// connect takes a connection from the pool, and returns it as a session with its connection id and the server's
// version. It takes no context, because Disconnect interrupts it by closing the socket.
func (s *Server) connect() (*session, error) {
	conn, err := s.db.Conn(context.Background())
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.opts.Socket, s.classify(err))
	}
	identity, err := s.identify(context.Background(), conn)
	switch {
	case errors.Is(err, ErrVersion):
		_ = conn.Close()
		return nil, err
	case err != nil:
		discard(conn)
		return nil, fmt.Errorf("read the server version: %w", s.classify(err))
	}
	return &session{server: s, conn: conn, connIdentity: identity}, nil
}

// release returns the connection to the pool, or closes it if it must not be reused. It does nothing if a statement has
// timed out and may still be running (ss.abandoned).
func (ss *session) release() {
	switch {
	case ss.denied, ss.hasTempTablespace:
		ss.disconnect()
	case !ss.abandoned:
		_ = ss.conn.Close()
	}
}

// disconnect closes the connection, which releases its locks. It does nothing if a statement has timed out
// (ss.abandoned), because the goroutine that waits for that statement closes the connection.
func (ss *session) disconnect() {
	if !ss.abandoned {
		discard(ss.conn)
	}
}

// discard closes a connection instead of returning it to the pool.
func discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
	_ = conn.Close()
}

// query returns all rows of a statement that changes nothing, within Options.Timeout. After a timeout it returns at
// once, without waiting for the statement to be killed.
func (ss *session) query(ctx context.Context, what, text string, args ...any) (resultSet, error) {
	return ss.queryWithin(ctx, ss.server.opts.Timeout, what, text, args...)
}

// queryWithin returns all rows of a statement that changes nothing, within timeout. It is for statements that are known
// to be slow.
func (ss *session) queryWithin(ctx context.Context, timeout time.Duration, what, text string, args ...any) (resultSet, error) {
	// The statement writes to rows, and may still be running after a timeout. So rows is read only if there is no error.
	var rows resultSet
	err := ss.runWithDeadline(ctx, timeout, 0, what, func(ctx context.Context) error {
		var err error
		rows, err = readRows(ctx, ss.conn, what, text, args)
		return err
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// queryEach runs a query within timeout, and calls visit for each row. It does not collect the rows, which would take
// about 500 bytes each, so it suits results that grow with the number of tables. After an error the caller must not use
// what visit writes to: a statement that has timed out may still be running.
func (ss *session) queryEach(ctx context.Context, timeout time.Duration, what, text string, visit func(*row)) error {
	return ss.runWithDeadline(ctx, timeout, 0, what, func(ctx context.Context) error {
		return scanRows(ctx, ss.conn, what, text, nil, visit)
	})
}

// queryRow runs a query and returns its only row. It fails unless there is exactly one.
func (ss *session) queryRow(ctx context.Context, what, text string, args ...any) (*row, error) {
	rows, err := ss.query(ctx, what, text, args...)
	if err != nil {
		return nil, err
	}
	return rows.only(what)
}

// only returns the single row of a result, or an error if there is not exactly one.
func (rows resultSet) only(what string) (*row, error) {
	if len(rows) != 1 {
		return nil, fmt.Errorf("%s: %d rows instead of one", what, len(rows))
	}
	return rows[0], nil
}

// exec runs a statement that changes something. After a timeout it kills the statement and waits briefly for it to end,
// so that it does not take effect unnoticed. With a timeout of 0, only ctx limits it.
func (ss *session) exec(ctx context.Context, timeout time.Duration, what, text string, args ...any) error {
	return ss.runWithDeadline(ctx, timeout, killGrace, what, func(ctx context.Context) error {
		_, err := ss.conn.ExecContext(ctx, text, args...)
		return err
	})
}

// runWithDeadline calls run, which executes one statement, and waits until it returns, the timeout expires or ctx ends.
// A statement that is still running then is killed, and its end is awaited for up to killWait. It is reported as failed
// even if it later succeeds, because the caller has moved on or is undoing its work.
//
// The statement itself does not run under ctx. The driver would react to a cancellation by closing the connection,
// which leaves the statement running on the server. Only Disconnect closes a busy connection.
func (ss *session) runWithDeadline(ctx context.Context, timeout, killWait time.Duration, what string, run func(context.Context) error) error {
	if ss.abandoned {
		return fmt.Errorf("%s: %w: an earlier statement in this session is still running", what, ErrStatementTimeout)
	}

	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%s: %w", what, ss.server.classify(context.Cause(ctx)))
	}
	if err := ss.server.registerWork(false); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}

	done := make(chan error, 1)
	go func() { done <- run(context.Background()) }()

	select {
	case err := <-done:
		ss.server.inFlight.Done()
		err = wrapError(what, ss.server.classify(err))
		ss.denied = ss.denied || errors.Is(err, ErrDenied)
		return err
	case <-ctx.Done():
		ss.abandon(what, done, killWait)
		return fmt.Errorf("%s: %w", what, ss.server.classify(context.Cause(ctx)))
	}
}

// abandon gives up on a statement that has timed out or was cancelled. It marks the session as unusable, and kills the
// statement in the background. It waits up to killWait for the statement to end, which is when its result arrives on
// the channel done. Until then the statement is counted in the server's counter hung.
func (ss *session) abandon(what string, done <-chan error, killWait time.Duration) {
	ss.abandoned = true
	ss.server.hung.Add(1)

	ended := make(chan struct{})
	go func() {
		defer ss.server.inFlight.Done()
		defer ss.server.hung.Add(-1)
		defer close(ended)
		ss.killAndDiscard(what, done)
	}()

	if killWait > 0 {
		select {
		case <-ended:
		case <-time.After(killWait):
			ss.server.opts.Logger.Warn("statement cannot be killed", "statement", what)
		}
	}
}

// killAndDiscard kills the session's statement, and closes the connection once the statement's result has arrived on
// the channel done. Until then the connection still counts towards the pool's limit. The parameter what describes the
// statement in log messages.
func (ss *session) killAndDiscard(what string, done <-chan error) {
	ctx, cancel := context.WithTimeout(ss.server.life, killGrace)
	defer cancel()

	// KILL takes no placeholder in a prepared statement. It needs none, because the id is a number from the server.
	if _, err := ss.server.killPool.ExecContext(ctx, fmt.Sprintf("KILL QUERY %d", ss.id)); err != nil {
		ss.server.opts.Logger.Debug("kill statement", "statement", what, "error", ss.server.classify(err))
	}

	err := <-done
	ss.server.opts.Logger.Debug("timed-out statement finished", "statement", what, "error", ss.server.classify(err))
	discard(ss.conn)
}
