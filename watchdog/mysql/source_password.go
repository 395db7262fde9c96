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

// An applier gets relayLogDrainTimeout to apply what its relay logs have, before the source is asked for it.
const (
	relayLogDrainTimeout  = time.Second
	relayLogDrainInterval = 10 * time.Millisecond
)

// Sources are the channels as Observe has them, for one statement where none has an error.
func (s *Server) Sources(ctx context.Context) ([]state.SourceStatus, error) {
	return inSession(ctx, s, func(ss *session) ([]state.SourceStatus, error) { return ss.sources(ctx) })
}

func (ss *session) sources(ctx context.Context) ([]state.SourceStatus, error) {
	var obs state.Observation
	err := ss.version.observeSources(ctx, ss, &obs)
	return obs.Sources, err
}

func (ss *session) source(ctx context.Context) (state.SourceStatus, error) {
	switch all, err := ss.sources(ctx); {
	case err != nil:
		return state.SourceStatus{}, err
	case len(all) == 0:
		return state.SourceStatus{}, ErrNotReplica
	case len(all) > 1:
		return state.SourceStatus{}, ErrMultiSource
	default:
		return all[0], nil
	}
}

// SetSourcePassword gives a replica the password of c, which is its own source, and has it connect
// anew. All else of its configuration stays, and so do its threads: but one that had stopped with
// an error is started, as the change wipes the error out. Cancelling caller interrupts no statement, but
// leaves the threads stopped, as a failover needs them.
//
// MariaDB takes a password only while both threads stand, and both engines throw their relay logs
// away where they do. So it is refused unless those are applied, or the source has what they hold.
func (s *Server) SetSourcePassword(caller context.Context, c SourceConfig) error {
	ctx := context.WithoutCancel(caller)
	var was state.SourceStatus
	var touched, closed bool
	err := s.withSession(ctx, func(ss *session) (err error) {
		if was, err = ss.source(ctx); err != nil {
			return err
		}
		if was.Host != c.Host || was.Port != c.Port || was.User != c.User || wasStoppedManually(was.Receiver) {
			return errors.New("replication was stopped or reconfigured manually in the meantime")
		}
		closed = ss.requireReadOnly(ctx) == nil
		applies := was.Applier.Running != state.ThreadStopped
		if !applies { // once the receiver stands too, MariaDB starts none without throwing them away
			if err := ss.checkRelayLogsDispensable(ctx, c, 0); err != nil {
				return err
			}
		}
		touched = true
		return ss.changePassword(ctx, c, applies)
	})
	if !touched {
		return err
	}
	// In another session: that one is lost if a statement has hung.
	return errors.Join(redactPassword(err, c.Password), s.withSession(ctx, func(ss *session) error {
		if closed {
			if err := ss.requireReadOnly(ctx); err != nil {
				return err
			}
		}
		if err := context.Cause(caller); err != nil {
			return err
		}
		start := ss.version.syntax().startReplica
		if wasStoppedManually(was.Applier) {
			start = ss.version.syntax().startReceiver
		}
		return ss.exec(ctx, slowTimeout, "start replica", start)
	}))
}

func wasStoppedManually(t state.ThreadStatus) bool {
	return t.Running == state.ThreadStopped && t.Errno == 0 && t.Message == ""
}

// changePassword stops what must stand for it, and starts nothing.
func (ss *session) changePassword(ctx context.Context, c SourceConfig, applies bool) error {
	const what = "change the replication password"
	words := ss.version.syntax()
	if err := ss.stopReceiver(ctx, stopTimeout); err != nil {
		return err
	}
	if ss.version.flavor != flavorMariaDB {
		now, err := ss.source(ctx)
		if err == nil && now.BothStopped() {
			err = ss.checkRelayLogsDispensable(ctx, c, 0)
		}
		if err != nil {
			return err
		}
		return ss.exec(ctx, slowTimeout, what, "CHANGE REPLICATION SOURCE TO SOURCE_PASSWORD = ? FOR CHANNEL ?", c.Password.Reveal(), c.Channel)
	}
	if applies {
		if err := ss.checkRelayLogsDispensable(ctx, c, relayLogDrainTimeout); err != nil {
			return err
		}
		if err := ss.execStop(ctx, stopTimeout, "stop replica", words.stopReplica); err != nil {
			return err
		}
	}
	return ss.runUnlogged(ctx, statement{what: what, text: "CHANGE MASTER ? TO MASTER_PASSWORD = ?", args: []any{c.Channel, c.Password.Reveal()}})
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

	switch err := ss.exec(ctx, changeTimeout, "pause the general log", "SET SESSION sql_log_off = 1"); {
	case err == nil:
		defer ss.resumeLog(ctx, "SET SESSION sql_log_off = 0")
	case IsPrivilegeError(err):
		ss.server.opts.Logger.Warn("the sidecar's account lacks SUPER, so the replication password appears in the general log if that is enabled")
	default:
		return err
	}

	return ss.run(ctx, slowTimeout, list...)
}

// resumeLog returns no error: the change has been made, and the caller must still start replication.
func (ss *session) resumeLog(ctx context.Context, text string) {
	if err := ss.exec(context.WithoutCancel(ctx), changeTimeout, "resume a query log", text); err != nil {
		ss.server.opts.Logger.Debug("cannot resume a query log", "error", err)
	}
}

// checkRelayLogsDispensable says why they must stay: nil where all in them is applied within patience, or
// the source can send it again.
func (ss *session) checkRelayLogsDispensable(ctx context.Context, c SourceConfig, patience time.Duration) error {
	var src state.SourceStatus
	var executed, waiting string
	err := retry.Until(ctx, patience, relayLogDrainInterval, func() (_ bool, err error) {
		if src, err = ss.source(ctx); err != nil {
			return true, err
		}
		if executed, err = ss.version.executedGTIDs(ctx, ss); err == nil {
			waiting, err = gtidset.Subtract(src.Retrieved, executed)
		}
		return err != nil || waiting == "", err
	})
	switch {
	case err != nil:
		return err
	case !src.AutoPosition:
		return errors.New("the replica does not use GTID auto-positioning, so its relay logs cannot be fetched again")
	case waiting == "":
		return nil
	}
	has, before, err := querySourceGTIDs(ctx, c, ss.version.flavor, src.Log)
	var there, reached bool
	if err == nil {
		there, err = gtidset.Subset(waiting, has)
	}
	if err == nil {
		reached, err = gtidset.Subset(before, executed)
	}
	if err == nil && (!there || !reached) {
		err = errors.New("the source's binary logs do not contain all of them")
	}
	return wrapError("this would discard relay logs with unapplied transactions ("+waiting+")", err)
}

// querySourceGTIDs asks the source, as its replica would log in, what it has executed, and what came
// before the binary logs that it is known to have. MariaDB lists its logs to no replica, but
// answers for the one that the applier stands in.
func querySourceGTIDs(ctx context.Context, c SourceConfig, flavor, log string) (has, before string, err error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	text := "SELECT @@GLOBAL.gtid_executed, @@GLOBAL.gtid_purged"
	if flavor == flavorMariaDB {
		text = "SELECT @@GLOBAL.gtid_binlog_state, BINLOG_GTID_POS(" + quote.Literal(log) + ", 4)"
	}
	_, err = logInToSource(ctx, c, false, func(ctx context.Context, q driver.QueryerContext) error {
		rows, err := q.QueryContext(ctx, text, nil)
		if err != nil {
			return err
		}
		defer func() { _ = rows.Close() }()
		cells := make([]driver.Value, 2)
		if err := rows.Next(cells); err != nil {
			return err
		}
		if cells[1] == nil {
			return fmt.Errorf("it has no binary log %q", log)
		}
		has, before = stripWhitespace(fmt.Sprintf("%s", cells[0])), stripWhitespace(fmt.Sprintf("%s", cells[1]))
		return nil
	})
	return has, before, wrapError("query the source", redactPassword(err, c.Password))
}
