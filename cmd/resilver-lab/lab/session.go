package lab

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/watchdog/series/seriestest"
)

// defaultStatementTimeout limits a session whose context has no deadline.
const defaultStatementTimeout = time.Minute

// OpenSocket returns a connection pool for a server's Unix socket and an account that needs no password there. The pool
// keeps no idle connections, so session variables never carry over to the next use.
func OpenSocket(socket, user string) (*sql.DB, error) {
	conf := mysql.NewConfig()
	conf.User = user
	conf.Net = "unix"
	conf.Addr = socket
	conf.Timeout = 5 * time.Second
	conf.InterpolateParams = true
	conf.Logger = &mysql.NopLogger{} // the driver also returns as an error whatever it would log

	db, err := seriestest.Open(conf)
	if err != nil {
		return nil, fmt.Errorf("prepare connections to %s: %w", socket, err)
	}
	db.SetMaxIdleConns(0)
	return db, nil
}

// WithSession calls f with a new connection as root, and closes it afterwards. If ctx has no deadline, it adds one.
func (n *Node) WithSession(ctx context.Context, f func(context.Context, *sql.Conn) error) (err error) {
	if err := n.requireServer(); err != nil {
		return err
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultStatementTimeout)
		defer cancel()
	}

	conn, err := n.db.Conn(ctx)
	if err != nil {
		return fmt.Errorf("%s: connect: %w", n.Name, err)
	}
	defer func() { err = errors.Join(err, conn.Close()) }()

	if err := f(ctx, conn); err != nil {
		return fmt.Errorf("%s: %w", n.Name, err)
	}
	return nil
}

// ExecSQL runs statements as root, one after the other in one session.
func (n *Node) ExecSQL(ctx context.Context, statements ...string) error {
	return n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		return execAll(ctx, conn, statements...)
	})
}

// ExecUnlogged runs statements directly on a replica, without writing them to its binary log. read_only stays on, so
// unprivileged clients cannot write meanwhile, and the sidecars see no writable server.
func (n *Node) ExecUnlogged(ctx context.Context, statements ...string) error {
	return n.unloggedSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		return execAll(ctx, conn, statements...)
	})
}

// unloggedSession calls f with a connection that can write to a read-only replica, and whose writes do not go to the
// binary log.
func (n *Node) unloggedSession(ctx context.Context, f func(context.Context, *sql.Conn) error) error {
	return n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
		engine := n.cluster.engine
		if err := execAll(ctx, conn, engine.beginUnlogged...); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, execAll(ctx, conn, engine.endUnlogged...)) }()

		return f(ctx, conn)
	})
}

// QueryValue runs a query as root and returns the single column of its first row. NULL becomes the empty string.
func (n *Node) QueryValue(ctx context.Context, query string, args ...any) (string, error) {
	var value sql.NullString
	err := n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		return wrapSQLError(query, conn.QueryRowContext(ctx, query, args...).Scan(&value))
	})
	return value.String, err
}

// QueryRows runs a query as root and returns each row as a map from column name to value. NULL becomes the empty string.
func (n *Node) QueryRows(ctx context.Context, query string, args ...any) ([]map[string]string, error) {
	var rows []map[string]string
	err := n.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) (err error) {
		rows, err = queryAll(ctx, conn, query, args...)
		return err
	})
	return rows, err
}

// Version queries the server's version, and returns it as the number that package series uses, such as 90704 for 9.7.4.
func (n *Node) Version(ctx context.Context) (int, error) {
	text, err := n.QueryValue(ctx, "SELECT VERSION()")
	return seriestest.ParseVersion(text), err
}

// ResetLogs deletes the node's binary logs and clears its GTID history.
func (n *Node) ResetLogs(ctx context.Context) error {
	version, err := n.Version(ctx)
	if err != nil {
		return err
	}
	return n.ExecSQL(ctx, seriestest.ResetLogsStatement(n.Engine(), version))
}

// execer is a database connection or a pool of connections.
type execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// execAll runs the statements in order, and stops at the first error.
func execAll(ctx context.Context, db execer, statements ...string) error {
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return wrapSQLError(statement, err)
		}
	}
	return nil
}

// queryAll returns all rows of a query, each as a map from column name to value. NULL becomes the empty string.
func queryAll(ctx context.Context, conn *sql.Conn, query string, args ...any) (_ []map[string]string, err error) {
	rows, err := conn.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, wrapSQLError(query, err)
	}
	defer func() { err = errors.Join(err, rows.Close()) }()
	columns, err := rows.Columns()
	if err != nil {
		return nil, wrapSQLError(query, err)
	}

	var result []map[string]string
	for rows.Next() {
		values := make([]sql.NullString, len(columns))
		targets := make([]any, len(columns))
		for i := range values {
			targets[i] = &values[i]
		}
		if err := rows.Scan(targets...); err != nil {
			return nil, wrapSQLError(query, err)
		}

		row := make(map[string]string, len(columns))
		for i, column := range columns {
			row[column] = values[i].String
		}
		result = append(result, row)
	}
	return result, wrapSQLError(query, rows.Err())
}

// wrapSQLError adds the first words of a statement to err, or returns nil if err is nil. The rest of the statement may
// be long or contain a password.
func wrapSQLError(statement string, err error) error {
	if err == nil {
		return nil
	}
	words := strings.Fields(statement)
	return fmt.Errorf("%s: %w", strings.Join(words[:min(4, len(words))], " "), err)
}

// hasErrno reports whether err is a server's error with one of these numbers.
func hasErrno(err error, numbers ...uint16) bool {
	refusal, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && slices.Contains(numbers, refusal.Number)
}
