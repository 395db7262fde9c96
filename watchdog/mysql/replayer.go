package mysql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"resilver/config/secret"
	"resilver/watchdog/state"
)

// ReplayUser is the account with which a restore controls the temporary mysqld that applies archived transactions.
const ReplayUser = "resilver_replay"

// ReplayAccountSQL returns an init_file that gives [ReplayUser] all privileges. As with [ReaderAccountSQL], the account
// exists only in the server's memory, so that neither the data nor a replayed statement contains it.
func ReplayAccountSQL(flavor string, password secret.Secret) secret.Secret {
	return secret.New(strings.Join(replayAccountStatements(flavor, password), ";\n") + ";\n")
}

func replayAccountStatements(flavor string, password secret.Secret) []string {
	const (
		account = "'" + ReplayUser + "'@'localhost'"
		itsRows = " WHERE User = '" + ReplayUser + "' AND Host = 'localhost'"
	)
	statements := []string{
		"SET SESSION sql_mode = ''",
		"DROP USER IF EXISTS " + account,
		"CREATE USER " + account + identifiedByHashClause(flavor, password) + neverExpires,
		"GRANT ALL ON *.* TO " + account + " WITH GRANT OPTION",
	}
	tables := []string{"mysql.user", "mysql.global_grants", "mysql.password_history"}
	if flavor == flavorMariaDB {
		tables = []string{"mysql.global_priv"}
	}
	for _, table := range tables {
		statements = append(statements, "DELETE FROM "+table+itsRows)
	}
	return AllowPasswordHashes(statements)
}

// Replayer runs the applier of a temporary mysqld on relay logs that the caller writes. It never starts a receiver.
//
// It keeps one session, whose privileges outlast a replayed FLUSH PRIVILEGES. Other methods of the [Server] may be
// denied until [Replayer.Finish].
type Replayer struct{ ss *session }

// NewReplayer sets up a replication channel whose only filter ignores one schema. The server must be logged in to as
// [ReplayUser]. The caller must call [Replayer.Close].
func (s *Server) NewReplayer(ctx context.Context, ignoredSchema string) (*Replayer, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	r := &Replayer{ss}
	if err := r.setUp(ctx, ignoredSchema); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close ends the replayer's session.
func (r *Replayer) Close() { r.ss.disconnect() }

func (r *Replayer) isMariaDB() bool { return r.ss.version.flavor == flavorMariaDB }

func (r *Replayer) setUp(ctx context.Context, ignoredSchema string) error {
	if err := r.ss.requireSandbox(ctx); err != nil {
		return wrapError("replay", err)
	}
	if err := r.ss.version.resetSource(ctx, r.ss); err != nil {
		return err
	}

	// No option can remove a filter that an option file has set.
	statements := []string{
		"CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'archive.invalid', SOURCE_AUTO_POSITION = 0, SOURCE_DELAY = 0",
		"CHANGE REPLICATION FILTER REPLICATE_DO_DB = (), REPLICATE_IGNORE_DB = (" + ignoredSchema + "), REPLICATE_DO_TABLE = (), " +
			"REPLICATE_IGNORE_TABLE = (), REPLICATE_WILD_DO_TABLE = (), REPLICATE_WILD_IGNORE_TABLE = (), REPLICATE_REWRITE_DB = ()",
	}
	if r.isMariaDB() {
		// With GTID positioning, MariaDB would delete the relay logs whenever the applier starts.
		statements = []string{"CHANGE MASTER TO MASTER_HOST = 'archive.invalid', MASTER_USE_GTID = no, MASTER_DELAY = 0, " +
			"MASTER_LOG_FILE = 'archive.000001', MASTER_LOG_POS = 4"}
		filters, err := r.ss.queryFilters(ctx, `SELECT VARIABLE_NAME AS name, GLOBAL_VALUE AS rule FROM information_schema.SYSTEM_VARIABLES
			WHERE VARIABLE_NAME IN ('`+strings.Join(variableFilters, "', '")+`') AND GLOBAL_VALUE <> ''`)
		if err != nil {
			return err
		}
		for _, filter := range filters {
			statements = append(statements, "SET GLOBAL "+filter.Name+" = ''")
		}
		statements = append(statements, "SET GLOBAL replicate_ignore_db = '"+ignoredSchema+"'")
	}
	return r.exec(ctx, "set up the applier", statements...)
}

func (r *Replayer) exec(ctx context.Context, what string, statements ...string) error {
	for _, text := range statements {
		if err := r.ss.exec(ctx, 0, what, text); err != nil {
			return err
		}
	}
	return nil
}

// AddRelayLog adds two relay logs to the index while the applier is stopped. The server has closed the first one, so the
// caller may replace that file. Unlike a change of the applier's position, this keeps its temporary tables.
func (r *Replayer) AddRelayLog(ctx context.Context) error {
	return r.exec(ctx, "add a relay log", "FLUSH LOCAL RELAY LOGS", "FLUSH LOCAL RELAY LOGS")
}

// Start starts the applier.
func (r *Replayer) Start(ctx context.Context) error {
	return r.exec(ctx, "start the applier", "START REPLICA SQL_THREAD")
}

// Stop stops the applier.
func (r *Replayer) Stop(ctx context.Context) error {
	return r.exec(ctx, "stop the applier", "STOP REPLICA SQL_THREAD")
}

// ReplayStatus is the state of a [Replayer].
type ReplayStatus struct {
	// Failure is why the applier has stopped. It is nil while the applier runs.
	Failure error
	// RelayLog and Offset are the end of what it has applied. RelayLog has no directory.
	RelayLog string
	Offset   int64
	// Executed is the server's GTID set. On MariaDB it has only the last GTID of each domain.
	Executed string
	// Begun is how many transactions MariaDB's applier has begun. It is 0 on MySQL.
	Begun int
}

// Status reads the state of the applier.
func (r *Replayer) Status(ctx context.Context) (status ReplayStatus, err error) {
	rows, err := r.ss.replicaStatus(ctx)
	if err != nil {
		return status, err
	}
	channel, err := rows.only("read replica status")
	if err != nil {
		return status, err
	}

	status.RelayLog, status.Offset = filepath.Base(channel.text("Relay_Log_File")), int64(channel.int("Relay_Log_Pos"))
	if r.isMariaDB() {
		status.Begun = channel.int("Replica_DDL_Groups") + channel.int("Replica_Transactional_Groups") + channel.int("Replica_Non_Transactional_Groups")
	}
	if !channel.yes("Replica_SQL_Running") {
		status.Failure = r.failure(ctx, channel)
	}
	status.Executed, err = r.ss.version.executedGTIDs(ctx, r.ss)
	return status, errors.Join(err, channel.err())
}

// failure returns the error of a stopped applier, without the text of its statement, which may contain a password.
func (r *Replayer) failure(ctx context.Context, channel *row) error {
	number, message := channel.int("Last_SQL_Errno"), channel.text("Last_SQL_Error")
	if number == 0 {
		return errors.New("the applier has stopped without an error")
	}

	if !r.isMariaDB() { // the channel's message only refers to the worker's
		workers, _ := r.ss.query(ctx, "read the applier's error", `SELECT LAST_ERROR_MESSAGE AS message
			FROM performance_schema.replication_applier_status_by_worker WHERE LAST_ERROR_NUMBER <> 0`)
		for _, worker := range workers {
			message = worker.text("message")
		}
	}
	message, _, _ = strings.Cut(message, " Query: '")
	err := fmt.Errorf("error %d: %s", number, message)
	if state.IsResourceError(int(number), message) {
		return fmt.Errorf("%w: %w", ErrOutOfResources, err)
	}
	return err
}

// ErrOutOfResources means that a replay has stopped for lack of disk space, memory or files, and not because of its data.
var ErrOutOfResources = errors.New("the host lacks resources")

// Finish removes the replication settings and relay logs, and lets the [Server] log in again.
func (r *Replayer) Finish(ctx context.Context) error {
	if err := r.ss.version.resetSource(ctx, r.ss); err != nil {
		return err
	}
	r.ss.server.closeIdleSessions()
	return r.exec(ctx, "renew the replay's account", replayAccountStatements(r.ss.version.flavor, r.ss.server.opts.Password)...)
}

// DisabledEvents returns the scheduled events that are not enabled on this server.
func (s *Server) DisabledEvents(ctx context.Context) ([]state.Event, error) {
	return inSession(ctx, s, func(ss *session) (events []state.Event, _ error) {
		rows, err := ss.listEvents(ctx, false)
		for _, r := range rows {
			events = append(events, eventOf(r))
		}
		return events, errors.Join(err, rows.err())
	})
}

// CountPreparedXA returns how many XA transactions are prepared, but neither committed nor rolled back.
func (s *Server) CountPreparedXA(ctx context.Context) (int, error) {
	return inSession(ctx, s, func(ss *session) (int, error) {
		rows, err := ss.query(ctx, "list prepared XA transactions", "XA RECOVER")
		return len(rows), err
	})
}
