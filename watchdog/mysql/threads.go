package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// Deadlines of statements that are known to be slow. STOP REPLICA was seen
// to take 60.7 s where half a transaction is in the relay log.
const (
	slowTimeout   = 30 * time.Second
	stopTimeout   = 90 * time.Second
	changeTimeout = 10 * time.Second // for a statement that changes a setting, takes a lock or kills a session
)

// StartReplica starts both threads of all channels; that they started says
// nothing of whether they keep running. Started already is fine.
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

// Reconnect has the receivers of all channels connect to their sources anew, and at
// once: they may have given up, or wait for their next retry.
func (s *Server) Reconnect(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		words := ss.version.syntax()
		if err := ss.stopReceiver(ctx, slowTimeout); err != nil {
			return err
		}
		return ss.exec(ctx, slowTimeout, "start the I/O thread", words.startReplica+" IO_THREAD")
	})
}

// RestartReplica has the receiver stop, and starts both threads of all channels. An
// applier that runs is well, and to stop it may take a minute.
func (s *Server) RestartReplica(ctx context.Context) error {
	return s.restartThreads(ctx, " IO_THREAD", func(context.Context, *session) error { return nil })
}

// Refetch throws the relay logs of a channel away and has what is not applied sent
// anew. What only they hold is lost: covered says, once nothing more arrives, that the
// source has it, or why not. After an error the threads may be stopped.
func (s *Server) Refetch(ctx context.Context, channel string, covered func(context.Context) error) error {
	return s.restartThreads(ctx, "", func(ctx context.Context, ss *session) error {
		if err := covered(ctx); err != nil {
			return err
		}
		return ss.discardRelayLogs(ctx, channel)
	})
}

// discardRelayLogs keeps the channel's delay, which MySQL forgets with its relay logs.
func (ss *session) discardRelayLogs(ctx context.Context, channel string) error {
	words := ss.version.syntax()
	rows, err := ss.replicaStatus(ctx)
	if err != nil {
		return err
	}
	if ss.version.flavor == flavorMariaDB && len(rows) == 1 && isMetadataUnloaded(rows[0]) {
		return ss.resetMetadata(ctx, rows[0])
	}
	if err := ss.exec(ctx, slowTimeout, "discard the relay logs", words.discardRelayLogs, channel); err != nil || words.restoreDelay == "" {
		return err
	}
	for _, r := range rows {
		if src := parseSourceStatus(r); src.Channel == channel && src.Delay > 0 {
			return ss.exec(ctx, slowTimeout, "restore the replication delay", words.restoreDelay, int(src.Delay/time.Second), channel)
		}
	}
	return nil
}

// errPromoted: a server that is promoted has its replication stopped on purpose.
var errPromoted = errors.New("mysqld was made writable in the meantime, so resilver leaves replication stopped")

// restartThreads stops threads that run, calls between, and starts both. Cancelling caller interrupts no statement. But after that
// or an error it starts nothing, because a failover may need the threads stopped, or MariaDB's relay log kept.
func (s *Server) restartThreads(caller context.Context, threads string, between func(context.Context, *session) error) error {
	ctx := context.WithoutCancel(caller)
	return s.withSession(ctx, func(ss *session) error {
		words := ss.version.syntax()
		rows, err := ss.replicaStatus(ctx)
		if err != nil {
			return err
		}
		// A STOP that stops nothing would count as an operator's; see Observation.StartsReplica.
		if slices.ContainsFunc(rows, func(r *row) bool { src := parseSourceStatus(r); return !src.BothStopped() }) {
			if err := ss.execStop(ctx, stopTimeout, "stop replica", words.stopReplica+threads); err != nil {
				return err
			}
		}
		if err := between(ctx, ss); err != nil {
			return err
		}
		if err := cmp.Or(ss.requireReadOnly(ctx), context.Cause(caller)); err != nil {
			return err
		}
		return ss.exec(ctx, slowTimeout, "start replica", words.startReplica)
	})
}

// SkipErrorsSetting is the setting by which this server's applier skips what it cannot
// apply, empty where there is none. Its data may lack rows then, without an error.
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
