package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/go-sql-driver/mysql"

	"resilver/config/secret"
	"resilver/watchdog/state"
)

// Errors that callers can test for with errors.Is.
var (
	// ErrDown means that no server listens, or that the connection broke.
	ErrDown = errors.New("server is down")
	// ErrStatementTimeout means that a statement did not finish by its deadline. It may or may not have taken effect.
	ErrStatementTimeout = errors.New("statement timed out")
	// ErrDenied means that the account may not log in, or lacks a privilege.
	ErrDenied = errors.New("access denied")
	// ErrTooManyConnections means that the server is up and has no connection left.
	ErrTooManyConnections = errors.New("server has reached its connection limit")
	// ErrVersion means that the server's version or one of its settings is not supported.
	ErrVersion = errors.New("this server is not supported")
	// ErrNotReplica means that the server has no source configuration.
	ErrNotReplica = errors.New("no replication source is configured")
	// ErrSourceInFile means that MySQL 8.0 runs with master_info_repository=FILE; see SourceInFileError.
	ErrSourceInFile = errors.New("mysqld stores its replication settings in a file, which resilver cannot read")
	// ErrMultiSource means that the server has more than one replication channel.
	ErrMultiSource = errors.New("more than one replication source is configured")
	// ErrNotSandbox means that a method meant for a temporary mysqld was called on a server that listens on the network.
	ErrNotSandbox = errors.New("not a temporary mysqld: it listens on the network")
)

const (
	errnoTooManyConnections = 1040 // ER_CON_COUNT_ERROR
	errnoServerShutdown     = 1053 // ER_SERVER_SHUTDOWN
	errnoQueryInterrupted   = 1317 // ER_QUERY_INTERRUPTED
	errnoConnectionKilled   = 1927 // MariaDB's ER_CONNECTION_KILLED
)

// deniedErrnos are the errors with which a server refuses an account (see the MySQL error reference). Most mean a wrong
// password, a locked account or a missing privilege. 1698 comes from auth_socket, 1203 and 1226 from the account's
// resource limits, 3032 from offline_mode without CONNECTION_ADMIN, and 3879 from a partial revoke.
var deniedErrnos = []uint16{1044, 1045, 1142, 1143, 1203, 1226, 1227, 1370, 1410, 1698, 3032, 3118, 3630, 3879}

// expiredErrnos mean that the account's password has expired. A server refuses either each statement (1820) or the
// login (1862), depending on disconnect_on_expired_password.
var expiredErrnos = []uint16{1820, 1862}

// classify wraps err in the sentinel error for its kind of failure, such as ErrDown, and removes the account's passwords
// from the server's messages.
func (s *Server) classify(err error) error {
	if err == nil {
		return nil
	}
	for _, sentinel := range []error{ErrStatementTimeout, ErrDown, ErrDenied, ErrTooManyConnections} {
		if errors.Is(err, sentinel) {
			return err
		}
	}

	number := errno(err)
	switch {
	case number == 0:
		return s.classifyConnectionError(err)
	case slices.Contains(expiredErrnos, number):
		return fmt.Errorf("%w: the password of the account %s has expired: %w", ErrDenied, s.opts.User, s.redactPasswords(err))
	case slices.Contains(deniedErrnos, number):
		return fmt.Errorf("%w: %w", ErrDenied, s.redactPasswords(err))
	case number == errnoTooManyConnections:
		return fmt.Errorf("%w: %w", ErrTooManyConnections, s.redactPasswords(err))
	case number == errnoServerShutdown:
		return fmt.Errorf("%w: %w", ErrDown, s.redactPasswords(err))
	}
	return s.redactPasswords(err)
}

// classifyConnectionError maps an error that has no server error number, such as a network error or a timeout, to
// ErrDown, ErrStatementTimeout or ErrDenied. A cancellation or an unknown error gets no such sentinel.
func (s *Server) classifyConnectionError(err error) error {
	var netErr *net.OpError
	switch {
	case s.life.Err() != nil:
		return fmt.Errorf("%w: disconnected", ErrDown)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return ErrStatementTimeout
	case errors.Is(err, context.Canceled):
		return err
	case errors.As(err, &netErr):
		if errors.Is(err, syscall.EACCES) || errors.Is(err, syscall.EPERM) {
			return fmt.Errorf("%w: %w", ErrDenied, err)
		}
		if errors.Is(err, syscall.EAGAIN) { // the socket's backlog is full, because the server accepts no connections
			return fmt.Errorf("%w: %w", ErrStatementTimeout, err)
		}
		return fmt.Errorf("%w: %w", ErrDown, err)
	case errors.Is(err, mysql.ErrInvalidConn), errors.Is(err, driver.ErrBadConn), errors.Is(err, sql.ErrConnDone),
		errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: connection lost", ErrDown)
	}
	return s.redactPasswords(err)
}

// IsInterrupted reports whether a statement was killed, lost its connection, or found no free connection. It may
// succeed if it is simply repeated.
func IsInterrupted(err error) bool {
	switch errno(err) {
	case errnoTooManyConnections, errnoQueryInterrupted, errnoConnectionKilled:
		return true
	}
	return errors.Is(err, ErrDown)
}

// wrapError prefixes err with a description of the failed operation. It returns nil if err is nil.
func wrapError(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}

// errno returns the server's error number in err, or 0 if err does not come from the server.
func errno(err error) uint16 {
	if serverErr, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return serverErr.Number
	}
	return 0
}

// probeFailureOf maps the error of a probe to the kind of failure that the watchdog reports.
func probeFailureOf(err error) state.ProbeFailure {
	switch {
	case err == nil:
		return state.FailureNone
	case errors.Is(err, ErrDown):
		return state.FailureDown
	case errors.Is(err, ErrStatementTimeout):
		return state.FailureHung
	case errors.Is(err, ErrDenied):
		return state.FailureDenied
	case errors.Is(err, ErrTooManyConnections):
		return state.FailureFull
	case errors.Is(err, ErrVersion):
		return state.FailureUnsupported
	}
	return state.FailureOther
}

// redactPasswords removes all passwords of the Server's own account from an error's message.
func (s *Server) redactPasswords(err error) error {
	for _, password := range s.passwords() {
		err = redactPassword(err, password)
	}
	return err
}

// redactPassword removes a password from an error's message, because a server quotes statements that it cannot parse.
// The result keeps the server's error number.
func redactPassword(err error, password secret.Secret) error {
	plaintext := password.Reveal()
	if plaintext == "" || err == nil || !strings.Contains(err.Error(), plaintext) {
		return err
	}

	placeholder := password.String()
	if serverErr, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return &mysql.MySQLError{
			Number:   serverErr.Number,
			SQLState: serverErr.SQLState,
			Message:  strings.ReplaceAll(serverErr.Message, plaintext, placeholder),
		}
	}
	return errors.New(strings.ReplaceAll(err.Error(), plaintext, placeholder))
}
