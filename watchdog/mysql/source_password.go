package mysql

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Before relay logs are discarded, the applier gets relayLogDrainTimeout to apply them. If transactions remain, the
// source is asked whether it can send them again.
const (
	relayLogDrainTimeout  = time.Second
	relayLogDrainInterval = 10 * time.Millisecond
)

// Sources returns the replication channels as Observe reports them. It needs only one statement unless a channel has an
// error.
func (s *Server) Sources(ctx context.Context) ([]state.SourceStatus, error) {
	return inSession(ctx, s, func(ss *session) ([]state.SourceStatus, error) { return ss.sources(ctx) })
}

// sources returns the status of each replication channel.
func (ss *session) sources(ctx context.Context) ([]state.SourceStatus, error) {
	var obs state.Observation
	err := ss.version.observeSources(ctx, ss, &obs)
	return obs.Sources, err
}

// source returns the status of the server's only replication channel.
func (ss *session) source(ctx context.Context) (state.SourceStatus, error) {
	sources, err := ss.sources(ctx)
	switch {
	case err != nil:
		return state.SourceStatus{}, err
	case len(sources) == 0:
		return state.SourceStatus{}, ErrNotReplica
	case len(sources) > 1:
		return state.SourceStatus{}, ErrMultiSource
	}
	return sources[0], nil
}

// SetSourcePassword sets a replica's replication password to source.Password, and makes the replica reconnect. The
// host, port and user in source must be those that the replica already uses. All other settings are kept, and so is the
// state of the threads. The exception is a thread that had stopped with an error: it is started, because the change
// clears that error.
//
// MySQL and MariaDB discard the relay logs if the password changes while both threads are stopped, and MariaDB accepts
// the change only then. In that case the change is refused unless the relay logs have been applied, or the source still
// has their transactions.
//
// Cancelling callerCtx interrupts no statement, but leaves the threads stopped, as a failover needs them.
func (s *Server) SetSourcePassword(callerCtx context.Context, source SourceConfig) error {
	ctx := context.WithoutCancel(callerCtx)

	var before state.SourceStatus
	var wasReadOnly, needsRestart bool
	err := s.withSession(ctx, func(ss *session) (err error) {
		if before, err = ss.source(ctx); err != nil {
			return err
		}
		sameSource := before.Host == source.Host && before.Port == source.Port && before.User == source.User
		if !sameSource || wasStoppedManually(before.Receiver) {
			return errors.New("replication was stopped or reconfigured manually in the meantime")
		}
		wasReadOnly = ss.requireReadOnly(ctx) == nil

		// Once both threads are stopped, MariaDB cannot start either without discarding the relay logs. So check first.
		applierRunning := before.Applier.Running != state.ThreadStopped
		if !applierRunning {
			if err := ss.checkRelayLogsDispensable(ctx, source, 0); err != nil {
				return err
			}
		}

		needsRestart = true
		return ss.changePassword(ctx, source, applierRunning)
	})
	if !needsRestart {
		return err
	}

	// Start the threads in another session, because the first one is unusable if a statement has timed out.
	startErr := s.withSession(ctx, func(ss *session) error {
		if wasReadOnly {
			if err := ss.requireReadOnly(ctx); err != nil {
				return err
			}
		}
		if err := context.Cause(callerCtx); err != nil {
			return err
		}

		start := ss.version.syntax().startReplica
		if wasStoppedManually(before.Applier) {
			start = ss.version.syntax().startReceiver
		}
		return ss.exec(ctx, slowTimeout, "start replica", start)
	})
	return errors.Join(redactPassword(err, source.Password), startErr)
}

// wasStoppedManually reports whether a replication thread is stopped without an error.
func wasStoppedManually(t state.ThreadStatus) bool {
	return t.Running == state.ThreadStopped && t.Errno == 0 && t.Message == ""
}

// changePassword stops the I/O thread, and on MariaDB also the applier, and changes the replication password. It does
// not start them again. With both threads stopped, the change discards the relay logs, so it first checks that no
// transaction would be lost. On MariaDB the caller must make that check if applierRunning is false.
func (ss *session) changePassword(ctx context.Context, source SourceConfig, applierRunning bool) error {
	const what = "change the replication password"
	if err := ss.stopReceiver(ctx, stopTimeout); err != nil {
		return err
	}

	if ss.version.flavor != flavorMariaDB {
		status, err := ss.source(ctx)
		if err != nil {
			return err
		}
		if status.BothStopped() {
			if err := ss.checkRelayLogsDispensable(ctx, source, 0); err != nil {
				return err
			}
		}
		return ss.exec(ctx, slowTimeout, what,
			"CHANGE REPLICATION SOURCE TO SOURCE_PASSWORD = ? FOR CHANNEL ?", source.Password.Reveal(), source.Channel)
	}

	if applierRunning {
		if err := ss.checkRelayLogsDispensable(ctx, source, relayLogDrainTimeout); err != nil {
			return err
		}
		if err := ss.execStop(ctx, stopTimeout, "stop replica", ss.version.syntax().stopReplica); err != nil {
			return err
		}
	}
	return ss.runUnlogged(ctx, statement{
		what: what,
		text: "CHANGE MASTER ? TO MASTER_PASSWORD = ?",
		args: []any{source.Channel, source.Password.Reveal()},
	})
}

// runUnlogged runs statements that contain a clear-text password. MySQL removes passwords from its general and slow
// query logs. MariaDB does not, so both logs are turned off for this session meanwhile. The general log needs SUPER for
// that. Without it the statements still run, because a failover must not depend on that privilege.
func (ss *session) runUnlogged(ctx context.Context, list ...statement) error {
	if ss.version.flavor != flavorMariaDB {
		return ss.run(ctx, slowTimeout, list...)
	}

	if err := ss.exec(ctx, changeTimeout, "pause the slow query log", "SET SESSION slow_query_log = 0"); err != nil {
		return err
	}
	defer ss.resumeLog(ctx, "SET SESSION slow_query_log = DEFAULT")

	err := ss.exec(ctx, changeTimeout, "pause the general log", "SET SESSION sql_log_off = 1")
	switch {
	case err == nil:
		defer ss.resumeLog(ctx, "SET SESSION sql_log_off = 0")
	case IsPrivilegeError(err):
		ss.server.opts.Logger.Warn("the sidecar's account lacks SUPER, so the replication password appears in the general log if that is enabled")
	default:
		return err
	}

	return ss.run(ctx, slowTimeout, list...)
}

// resumeLog runs the SQL statement in text, which turns the general or slow query log on again for this session. The
// caller has paused that log to change the replication password. A failure is only logged, because the caller must go
// on to start replication.
func (ss *session) resumeLog(ctx context.Context, text string) {
	if err := ss.exec(context.WithoutCancel(ctx), changeTimeout, "resume a query log", text); err != nil {
		ss.server.opts.Logger.Debug("cannot resume a query log", "error", err)
	}
}

// checkRelayLogsDispensable returns an error if discarding the relay logs would lose transactions. It returns nil if the
// applier has applied them all within drainTimeout, or if the source can send the rest again.
func (ss *session) checkRelayLogsDispensable(ctx context.Context, source SourceConfig, drainTimeout time.Duration) error {
	var status state.SourceStatus
	var executed, unapplied string
	err := retry.Until(ctx, drainTimeout, relayLogDrainInterval, func() (done bool, err error) {
		if status, err = ss.source(ctx); err != nil {
			return true, err
		}
		if executed, err = ss.version.executedGTIDs(ctx, ss); err != nil {
			return true, err
		}
		unapplied, err = gtidset.Subtract(status.Retrieved, executed)
		return err != nil || unapplied == "", err
	})
	switch {
	case err != nil:
		return err
	case !status.AutoPosition:
		return errors.New("the replica does not use GTID auto-positioning, so its relay logs cannot be fetched again")
	case unapplied == "":
		return nil
	}

	err = ss.checkSourceCanResend(ctx, source, status.Log, executed, unapplied)
	return wrapError("this would discard relay logs with unapplied transactions ("+unapplied+")", err)
}

// checkSourceCanResend returns an error unless the source could send this replica's relay log again. The parameters
// executed and unapplied are the replica's GTID sets: what it has executed, and what it has only received. The source
// must have every unapplied transaction. It must also have purged nothing that the replica still needs. applierLog
// names the source's binary log that the replica's applier has reached.
func (ss *session) checkSourceCanResend(ctx context.Context, source SourceConfig, applierLog, executed, unapplied string) error {
	sourceExecuted, unavailable, err := querySourceGTIDs(ctx, source, ss.version.flavor, applierLog)
	if err != nil {
		return err
	}
	sourceHasUnapplied, err := gtidset.Subset(unapplied, sourceExecuted)
	if err != nil {
		return err
	}
	needsNoEarlierLog, err := gtidset.Subset(unavailable, executed)
	if err != nil {
		return err
	}

	if !sourceHasUnapplied || !needsNoEarlierLog {
		return errors.New("the source's binary logs do not contain all of them")
	}
	return nil
}

// querySourceGTIDs logs in to the source with the replication account, and returns the source's executed GTID set.
// unavailable is the set of transactions that the source may be unable to send. On MySQL that is gtid_purged. MariaDB
// does not list its logs to the replication account, so on MariaDB it is everything before applierLog. applierLog is
// the source's binary log that the applier has reached.
func querySourceGTIDs(ctx context.Context, source SourceConfig, flavor, applierLog string) (executed, unavailable string, err error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()

	query := "SELECT @@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged"
	if flavor == flavorMariaDB {
		query = "SELECT @@GLOBAL.gtid_binlog_state, BINLOG_GTID_POS(" + quote.Literal(applierLog) + ", 4)"
	}

	_, err = logInToSource(ctx, source, false, func(ctx context.Context, conn driver.QueryerContext) error {
		rows, err := conn.QueryContext(ctx, query, nil)
		if err != nil {
			return err
		}
		defer func() { _ = rows.Close() }()

		cells := make([]driver.Value, 2)
		if err := rows.Next(cells); err != nil {
			return err
		}
		if cells[1] == nil {
			return fmt.Errorf("it has no binary log %q", applierLog)
		}
		executed = stripWhitespace(fmt.Sprintf("%s", cells[0]))
		unavailable = stripWhitespace(fmt.Sprintf("%s", cells[1]))
		return nil
	})
	return executed, unavailable, wrapError("query the source", redactPassword(err, source.Password))
}
