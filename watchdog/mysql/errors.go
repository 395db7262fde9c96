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

// Errors to branch on.
var (
	// ErrDown means that no server listens, or that the connection broke.
	ErrDown = errors.New("server is down")
	// ErrStatementTimeout means that a statement did not end by its deadline. What it was
	// to change may or may not have changed.
	ErrStatementTimeout = errors.New("statement timed out")
	// ErrDenied means that the account may not log in, or may not do this.
	ErrDenied = errors.New("access denied")
	// ErrTooManyConnections means that the server is up and has no connection left.
	ErrTooManyConnections = errors.New("server has reached its connection limit")
	// ErrVersion means a server that is not supported, for its version or a setting.
	ErrVersion = errors.New("this server is not supported")
	// ErrNotReplica means that the server has no source configuration.
	ErrNotReplica = errors.New("no replication source is configured")
	// ErrSourceInFile means a MySQL 8.0 with master_info_repository=FILE; see SourceInFile.
	ErrSourceInFile = errors.New("mysqld stores its replication settings in a file, which resilver cannot read")
	// ErrMultiSource means more than one replication channel.
	ErrMultiSource = errors.New("more than one replication source is configured")
	// ErrNotSandbox means that a method meant for private servers met one
	// that listens on the network.
	ErrNotSandbox = errors.New("not a temporary mysqld: it listens on the network")
)

// deniedErrnos are the server's refusals of an account: 1044, 1045, 1142,
// 1143, 1227, 1370, 1410 and 3118 (MySQL error reference), 1698 for
// auth_socket, 1203 and 1226 for limits of its own, 3032 for offline_mode without
// CONNECTION_ADMIN, 3879 for partial revokes.
var deniedErrnos = []uint16{1044, 1045, 1142, 1143, 1203, 1226, 1227, 1370, 1410, 1698, 3032, 3118, 3630, 3879}

// expiredErrnos mean that the account's password has expired. A server refuses either each statement (1820) or the
// login (1862), depending on disconnect_on_expired_password.
var expiredErrnos = []uint16{1820, 1862}

// classify adds the sentinel that says what kind of failure err is.
func (s *Server) classify(err error) error {
	var op *net.OpError
	number := errno(err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrStatementTimeout), errors.Is(err, ErrDown), errors.Is(err, ErrDenied), errors.Is(err, ErrTooManyConnections):
		return err
	case slices.Contains(expiredErrnos, number):
		return fmt.Errorf("%w: the password of the account %s has expired: %w", ErrDenied, s.o.User, s.redactPasswords(err))
	case slices.Contains(deniedErrnos, number):
		return fmt.Errorf("%w: %w", ErrDenied, s.redactPasswords(err))
	case number == 1040: // ER_CON_COUNT_ERROR
		return fmt.Errorf("%w: %w", ErrTooManyConnections, s.redactPasswords(err))
	case number == 1053: // ER_SERVER_SHUTDOWN
		return fmt.Errorf("%w: %w", ErrDown, s.redactPasswords(err))
	case number != 0:
		return s.redactPasswords(err)
	case s.life.Err() != nil:
		return fmt.Errorf("%w: disconnected", ErrDown)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		return ErrStatementTimeout
	case errors.Is(err, context.Canceled):
		return err
	case errors.As(err, &op):
		if errors.Is(err, syscall.EACCES) || errors.Is(err, syscall.EPERM) {
			return fmt.Errorf("%w: %w", ErrDenied, err)
		}
		if errors.Is(err, syscall.EAGAIN) { // the socket's queue is full: the server accepts no connection
			return fmt.Errorf("%w: %w", ErrStatementTimeout, err)
		}
		return fmt.Errorf("%w: %w", ErrDown, err)
	case errors.Is(err, mysql.ErrInvalidConn), errors.Is(err, driver.ErrBadConn), errors.Is(err, sql.ErrConnDone),
		errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: connection lost", ErrDown)
	}
	return s.redactPasswords(err)
}

// wrapError puts what was done before an error, and leaves nil alone.
func wrapError(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}

// errno is the server's error number in err, 0 where it is not the server's.
func errno(err error) uint16 {
	if own, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return own.Number
	}
	return 0
}

// probeFailureOf puts a failed observation into one of the watchdog's words.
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

// redactPasswords takes all passwords of the Server's own account out of an error.
func (s *Server) redactPasswords(err error) error {
	for _, password := range s.passwords() {
		err = redactPassword(err, password)
	}
	return err
}

// redactPassword takes a password out of an error: a server quotes the statement it
// could not parse. The server's number stays readable.
func redactPassword(err error, password secret.Secret) error {
	p := password.Reveal()
	if p == "" || err == nil || !strings.Contains(err.Error(), p) {
		return err
	}
	if own, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return &mysql.MySQLError{Number: own.Number, SQLState: own.SQLState,
			Message: strings.ReplaceAll(own.Message, p, password.String())}
	}
	return errors.New(strings.ReplaceAll(err.Error(), p, password.String()))
}
