package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// These timeouts are for statements that are known to be slow. STOP REPLICA has been seen to take 60.7 s with half a
// transaction in the relay log.
const (
	slowTimeout   = 30 * time.Second
	stopTimeout   = 90 * time.Second
	changeTimeout = 10 * time.Second // for a statement that changes a setting, takes a lock or kills a session
)

// StartReplica starts both threads of all channels. It is no error if they are running already. Success does not mean
// that they will keep running.
func (s *Server) StartReplica(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		return ss.exec(ctx, slowTimeout, "start replica", ss.version.syntax().startReplica)
	})
}

// StartApplier starts the SQL threads of all channels of a replica. MariaDB discards the relay log if the I/O thread is
// stopped too.
func (s *Server) StartApplier(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		if err := ss.requireReadOnly(ctx); err != nil {
			return err
		}
		return ss.exec(ctx, slowTimeout, "start the SQL thread", ss.version.syntax().startReplica+" SQL_THREAD")
	})
}

// StopApplier stops the SQL threads of all channels.
func (s *Server) StopApplier(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		return ss.exec(ctx, stopTimeout, "stop the SQL thread", ss.version.syntax().stopReplica+" SQL_THREAD")
	})
}

// Reconnect restarts the I/O threads of all channels, so that they connect to their sources at once. They may have
// given up, or be waiting for their next retry.
func (s *Server) Reconnect(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		if err := ss.stopReceiver(ctx, slowTimeout); err != nil {
			return err
		}
		return ss.exec(ctx, slowTimeout, "start the I/O thread", ss.version.syntax().startReplica+" IO_THREAD")
	})
}

// RestartReplica stops the I/O threads, and then starts both threads of all channels. It does not stop a running
// applier, which is healthy and may take a minute to stop.
func (s *Server) RestartReplica(ctx context.Context) error {
	return s.restartThreads(ctx, " IO_THREAD", func(context.Context, *session) error { return nil })
}

// RefetchRelayLogs discards a channel's relay logs, so that the source sends the unapplied transactions again. Transactions that
// exist only in the relay logs would be lost. So RefetchRelayLogs calls checkSourceHasAll once the threads have stopped, and
// continues only if that returns nil. After an error the threads may be stopped.
func (s *Server) RefetchRelayLogs(ctx context.Context, channel string, checkSourceHasAll func(context.Context) error) error {
	return s.restartThreads(ctx, "", func(ctx context.Context, ss *session) error {
		if err := checkSourceHasAll(ctx); err != nil {
			return err
		}
		return ss.discardRelayLogs(ctx, channel)
	})
}

// discardRelayLogs deletes a stopped channel's relay logs. It restores the channel's delay, which MySQL forgets with them.
func (ss *session) discardRelayLogs(ctx context.Context, channel string) error {
	channels, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}
	if ss.version.flavor == flavorMariaDB && len(channels) == 1 && isMetadataUnloaded(channels[0]) {
		return ss.resetMetadata(ctx, channels[0])
	}

	syntax := ss.version.syntax()
	err = ss.exec(ctx, slowTimeout, "discard the relay logs", syntax.discardRelayLogs, channel)
	if err != nil || syntax.restoreDelay == "" {
		return err
	}

	for _, r := range channels {
		if source := parseSourceStatus(r); source.Channel == channel && source.Delay > 0 {
			seconds := int(source.Delay / time.Second)
			return ss.exec(ctx, slowTimeout, "restore the replication delay", syntax.restoreDelay, seconds, channel)
		}
	}
	return nil
}

// errPromoted means that the server is writable. A promoted server has its replication stopped on purpose.
var errPromoted = errors.New("mysqld was made writable in the meantime, so resilver leaves replication stopped")

// restartThreads stops replication, calls whileStopped, and starts both threads. stopSuffix is appended to STOP REPLICA
// to select a thread, and is empty to stop both.
//
// Cancelling callerCtx interrupts no statement. But after a cancellation or an error the threads are not started. A
// failover may need them stopped, or may need the relay log, which MariaDB can discard when they start.
func (s *Server) restartThreads(callerCtx context.Context, stopSuffix string, whileStopped func(context.Context, *session) error) error {
	ctx := context.WithoutCancel(callerCtx)
	return s.withSession(ctx, func(ss *session) error {
		syntax := ss.version.syntax()
		channels, err := ss.replicaStatus(ctx)
		if err != nil {
			return err
		}

		// Skip STOP REPLICA if both threads are already stopped. The server counts that statement, and a later probe
		// would conclude that an operator has stopped replication; see Observation.StartsReplica.
		isRunning := func(r *row) bool {
			source := parseSourceStatus(r)
			return !source.BothStopped()
		}
		if slices.ContainsFunc(channels, isRunning) {
			if err := ss.execStop(ctx, stopTimeout, "stop replica", syntax.stopReplica+stopSuffix); err != nil {
				return err
			}
		}

		if err := whileStopped(ctx, ss); err != nil {
			return err
		}

		if err := ss.requireReadOnly(ctx); err != nil {
			return err
		}
		if err := context.Cause(callerCtx); err != nil {
			return err
		}
		return ss.exec(ctx, slowTimeout, "start replica", syntax.startReplica)
	})
}

// SkipErrorsSetting returns the setting that makes this server's applier skip errors, as name=value, or "" if there is
// none. With such a setting, the server may lack rows without reporting an error.
func (s *Server) SkipErrorsSetting(ctx context.Context) (string, error) {
	return inSession(ctx, s, func(ss *session) (string, error) {
		rows, err := ss.query(ctx, "read which errors the SQL thread ignores", `SHOW GLOBAL VARIABLES WHERE
			Variable_name IN ('replica_skip_errors', 'slave_skip_errors') AND Value NOT IN ('', 'OFF') OR
			Variable_name IN ('replica_exec_mode', 'slave_exec_mode') AND Value = 'IDEMPOTENT'`)
		if err != nil || len(rows) == 0 {
			return "", err
		}
		name, value := rows[0].text("Variable_name"), rows[0].text("Value")
		return fmt.Sprintf("%s=%s", name, value), rows[0].err()
	})
}
