package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"
)

// killGrace is how long a killed statement gets to end.
const killGrace = 3 * time.Second

// session is one connection, checked out, of a server whose version is known.
type session struct {
	server *Server
	conn   *sql.Conn
	connIdentity
	// abandoned: a statement did not end; the connection must not be used again,
	// and the goroutine that waits for that statement closes it.
	abandoned bool
	// denied: a right was missing, which may be granted any time, but never to
	// a session that has begun.
	denied bool
	// savepointKept is set by keepSavepoint.
	savepointKept bool
}

// session checks a connection out and asks a new one for the server's version.
// An attempt that hangs goes on in the background and its session is kept for
// later; while as many attempts as there are places hang, no other is made.
func (s *Server) session(ctx context.Context) (*session, error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	if err := s.registerWork(true); err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.opts.Socket, err)
	}
	type opened struct {
		ss  *session
		err error
	}
	done, left := make(chan opened), make(chan struct{})
	go func() {
		defer s.inFlight.Done()
		ss, err := s.connect()
		s.mu.Lock()
		s.opening--
		s.mu.Unlock()
		select {
		case done <- opened{ss, err}:
		case <-left:
			if ss != nil {
				ss.release()
			}
		}
	}()
	select {
	case o := <-done:
		return o.ss, o.err
	case <-ctx.Done():
		close(left)
		return nil, fmt.Errorf("connect to %s: %w", s.opts.Socket, s.classify(context.Cause(ctx)))
	}
}

// connect has no context: Disconnect ends the connection beneath it.
func (s *Server) connect() (*session, error) {
	conn, err := s.db.Conn(context.Background())
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", s.opts.Socket, s.classify(err))
	}
	known, err := s.identify(context.Background(), conn)
	switch {
	case errors.Is(err, ErrVersion):
		_ = conn.Close()
		return nil, err
	case err != nil:
		discard(conn)
		return nil, fmt.Errorf("read the server version: %w", s.classify(err))
	}
	return &session{server: s, conn: conn, connIdentity: known}, nil
}

// release gives the connection back for others to use.
func (ss *session) release() {
	switch {
	case ss.denied:
		ss.disconnect()
	case !ss.abandoned:
		_ = ss.conn.Close()
	}
}

// disconnect ends the connection, and with it whatever locks it holds.
func (ss *session) disconnect() {
	if !ss.abandoned {
		discard(ss.conn)
	}
}

func discard(conn *sql.Conn) {
	_ = conn.Raw(func(any) error { return driver.ErrBadConn })
	_ = conn.Close()
}

// query reads all rows of a statement that changes nothing, within the
// server's ordinary timeout. A statement that hangs is given up at once.
func (ss *session) query(ctx context.Context, what, text string, args ...any) (resultSet, error) {
	return ss.queryWithin(ctx, ss.server.opts.Timeout, what, text, args...)
}

// queryWithin is query for an answer that takes the server long to find.
func (ss *session) queryWithin(ctx context.Context, limit time.Duration, what, text string, args ...any) (resultSet, error) {
	// Written by the statement, which may end after it was given up: read
	// only where do says that it has ended.
	var rows resultSet
	err := ss.runWithDeadline(ctx, limit, 0, what, func(ctx context.Context) error {
		var err error
		rows, err = readRows(ctx, ss.conn, what, text, args)
		return err
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// queryEach is queryWithin for results that grow with the number of tables. It calls visit for each row and keeps none,
// because a kept row takes about 500 bytes. After an error the caller must not use what visit writes to: a statement
// that has timed out may still be running.
func (ss *session) queryEach(ctx context.Context, limit time.Duration, what, text string, visit func(*row)) error {
	return ss.runWithDeadline(ctx, limit, 0, what, func(ctx context.Context) error {
		return scanRows(ctx, ss.conn, what, text, nil, visit)
	})
}

// queryRow is query for a statement that must yield exactly one row.
func (ss *session) queryRow(ctx context.Context, what, text string, args ...any) (*row, error) {
	rows, err := ss.query(ctx, what, text, args...)
	if err != nil {
		return nil, err
	}
	return rows.only(what)
}

func (rows resultSet) only(what string) (*row, error) {
	if len(rows) != 1 {
		return nil, fmt.Errorf("%s: %d rows instead of one", what, len(rows))
	}
	return rows[0], nil
}

// exec runs a statement that changes something. If it does not end within
// limit it is killed and its end awaited a little, so that it does not take
// effect unnoticed; limit 0 leaves only ctx.
func (ss *session) exec(ctx context.Context, limit time.Duration, what, text string, args ...any) error {
	return ss.runWithDeadline(ctx, limit, killGrace, what, func(ctx context.Context) error {
		_, err := ss.conn.ExecContext(ctx, text, args...)
		return err
	})
}

// runWithDeadline runs one statement with a deadline. The statement itself does not run
// under ctx: the driver would answer the end of ctx by closing the connection,
// and leave the statement running in the server. Only Disconnect does that.
// A statement that ends after its deadline counts as hung even if it succeeds:
// the caller has gone on, or is undoing.
func (ss *session) runWithDeadline(ctx context.Context, limit, grace time.Duration, what string, run func(context.Context) error) error {
	if ss.abandoned {
		return fmt.Errorf("%s: %w: an earlier statement in this session is still running", what, ErrStatementTimeout)
	}
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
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
	}
	ss.abandoned = true
	ss.server.hung.Add(1)
	ended := make(chan struct{})
	go func() {
		defer ss.server.inFlight.Done()
		defer ss.server.hung.Add(-1)
		defer close(ended)
		ss.killAndDiscard(what, done)
	}()
	if grace > 0 {
		select {
		case <-ended:
		case <-time.After(grace):
			ss.server.opts.Logger.Warn("statement cannot be killed", "statement", what)
		}
	}
	return fmt.Errorf("%s: %w", what, ss.server.classify(context.Cause(ctx)))
}

// killAndDiscard kills the session's statement and ends the session once the
// statement has ended. Until then the session keeps its place in the pool.
func (ss *session) killAndDiscard(what string, done <-chan error) {
	ctx, cancel := context.WithTimeout(ss.server.life, killGrace)
	defer cancel()
	// An id is a number of the server's own making; KILL takes no placeholder
	// in a prepared statement, and needs none.
	if _, err := ss.server.killPool.ExecContext(ctx, fmt.Sprintf("KILL QUERY %d", ss.id)); err != nil {
		ss.server.opts.Logger.Debug("kill statement", "statement", what, "error", ss.server.classify(err))
	}
	err := <-done
	ss.server.opts.Logger.Debug("timed-out statement finished", "statement", what, "error", ss.server.classify(err))
	discard(ss.conn)
}
