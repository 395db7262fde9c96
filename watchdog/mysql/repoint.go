package mysql

import (
	"context"
	"errors"
	"slices"
	"strings"

	"resilver/watchdog/state"
)

// RepointOptions says how a replica continues at its new source.
type RepointOptions struct {
	// LeaveApplierStopped starts only the I/O thread, which is enough to acknowledge commits. It has no effect if the
	// applier is running.
	LeaveApplierStopped bool
	// HasErrant means that the server has errant GTIDs, which the new source lacks. MariaDB must then continue from the last
	// transaction that it replicated.
	HasErrant bool
	// CheckApplied, if set, means that the relay log must be discarded. It is called once both threads have stopped. If
	// it fails, the server keeps its source.
	CheckApplied func(context.Context) error
}

// Repoint makes a read-only replica replicate from another source. It works even while a backup holds a lock on the
// replica. The relay log may be discarded, so the caller must know that the new source has every transaction in that
// log. The server may have no source, if an earlier attempt was interrupted.
//
// If the callback opts.CheckApplied is set, the relay log is always discarded. Repoint calls it once both threads have
// stopped. If it fails, replication resumes from the old source.
func (s *Server) Repoint(ctx context.Context, source SourceConfig, opts RepointOptions) error {
	return s.attachWithFallbackLogins(ctx, source, func(ss *session, source SourceConfig) error {
		if err := ss.requireReadOnly(ctx); err != nil {
			return err
		}

		// An operator may have started the applier since the caller saw it stopped.
		if opts.LeaveApplierStopped {
			status, err := onlySource(ss.replicaStatus(ctx))
			if err == nil {
				opts.LeaveApplierStopped = parseSourceStatus(status).Applier.Running != state.ThreadRunning
			} else if !errors.Is(err, ErrNotReplica) {
				return err
			}
		}

		if opts.CheckApplied != nil {
			if err := ss.stopDespiteLocks(ctx); err != nil {
				return err
			}
			if err := opts.CheckApplied(ctx); err != nil {
				return errors.Join(err, ss.startRepointed(ctx, source, opts))
			}
		}

		var err error
		switch {
		case ss.version.flavor == flavorMariaDB:
			err = ss.repointMariaDB(ctx, source, opts)
		case opts.CheckApplied != nil:
			err = ss.configureSource(ctx, source)
		default:
			err = ss.repointMySQL(ctx, source)
		}
		if err != nil {
			return err
		}
		return ss.startRepointed(ctx, source, opts)
	})
}

// startRepointed starts replication after a change of source: both threads, or only the I/O thread if
// opts.LeaveApplierStopped is set.
func (ss *session) startRepointed(ctx context.Context, source SourceConfig, opts RepointOptions) error {
	if opts.LeaveApplierStopped {
		return ss.exec(ctx, slowTimeout, "start the I/O thread", ss.version.syntax().startReceiver)
	}
	return ss.exec(ctx, slowTimeout, "start replica", ss.version.syntax().startChannel, source.Channel)
}

// repointMySQL changes the source without stopping the applier, because a backup's lock may block or forbid that stop.
// If the applier has failed, its relay log may be damaged, so the channel is configured from scratch instead. The same
// is done for a channel without GTID auto-positioning.
func (ss *session) repointMySQL(ctx context.Context, source SourceConfig) error {
	status, err := onlySource(ss.replicaStatus(ctx))
	if errors.Is(err, ErrNotReplica) {
		return ss.configureSource(ctx, source)
	}
	if err != nil {
		return err
	}
	applier := parseSourceStatus(status).Applier
	if applier.Errno != 0 || !status.yes("Auto_Position") {
		return ss.configureSource(ctx, source)
	}

	if err := ss.stopReceiver(ctx, slowTimeout); err != nil {
		return err
	}
	var change changeSourceOptions
	change.add("SOURCE_HOST", source.Host)
	change.add("SOURCE_PORT", source.Port)
	change.add("SOURCE_USER", source.User)
	change.add("SOURCE_PASSWORD", source.Password.Reveal())
	if source.TLS { // the files may differ from the stored ones
		change.addBool("SOURCE_SSL", true)
		change.addIfSet("SOURCE_SSL_CA", source.TLSCA)
		change.addIfSet("SOURCE_SSL_CERT", source.TLSCert)
		change.addIfSet("SOURCE_SSL_KEY", source.TLSKey)
	}
	err = ss.exec(ctx, slowTimeout, "change replication source",
		"CHANGE REPLICATION SOURCE TO "+strings.Join(change.assignments, ", ")+" FOR CHANNEL ?", append(change.args, source.Channel)...)
	if err != nil || applier.Running != state.ThreadStopped {
		return redactPassword(err, source.Password)
	}

	// An interrupted configureSource leaves the applier stopped, and may not have set the filters.
	filters, err := ss.version.readFilters(ctx, ss, source.Channel)
	if err != nil || slices.Equal(filters, source.Filters) {
		return err
	}
	return ss.setFilters(ctx, source.Channel, source.Filters)
}

// repointMariaDB stops both replication threads, as MariaDB requires, and changes the source. Unless the server has
// errant transactions, it continues after all that it has executed.
func (ss *session) repointMariaDB(ctx context.Context, source SourceConfig, opts RepointOptions) error {
	if err := ss.stopDespiteLocks(ctx); err != nil {
		return err
	}
	if err := ss.configureSource(ctx, source); err != nil || opts.HasErrant {
		return err
	}
	return ss.setResumePosition(ctx)
}

// blockedAppliers lists the applier threads that wait for a metadata, table or row lock, or for a table flush.
func (ss *session) blockedAppliers(ctx context.Context) (resultSet, error) {
	isApplier := "USER = 'system user'"
	if ss.version.flavor == flavorMariaDB {
		isApplier = "COMMAND IN ('Slave_SQL', 'Slave_worker')"
	}

	return ss.query(ctx, "look for a blocked SQL thread", `SELECT ID AS id FROM `+ss.version.syntax().processListTable+` WHERE `+isApplier+`
		AND (STATE LIKE 'Waiting for % lock' OR STATE = 'Waiting for table flush'
			OR ID IN (SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX WHERE trx_state = 'LOCK WAIT'))`)
}

// ApplierWaitsForLock reports whether the SQL thread or one of its workers is waiting for a lock. A DDL statement that
// merely takes long does not count.
func (s *Server) ApplierWaitsForLock(ctx context.Context) (bool, error) {
	return inSession(ctx, s, func(ss *session) (bool, error) {
		blocked, err := ss.blockedAppliers(ctx)
		return len(blocked) > 0, err
	})
}

// stopDespiteLocks stops replication even if the applier is waiting for a lock, which would block STOP REPLICA. It
// kills each blocked applier thread, which rolls its transaction back. The session that holds the lock is never killed.
func (ss *session) stopDespiteLocks(ctx context.Context) error {
	defer ss.server.keepUnblocking(ctx, ss.server.killBlockedAppliers)()
	return ss.execStop(ctx, stopTimeout, "stop replica", ss.version.syntax().stopReplica)
}

// killBlockedAppliers kills the applier threads that are waiting for a lock.
func (s *Server) killBlockedAppliers(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		rows, err := ss.blockedAppliers(ctx)
		if err != nil {
			return err
		}
		for _, r := range rows {
			s.opts.Logger.Warn("killing a SQL thread that is waiting for a lock, to repoint this replica", "thread", r.int("id"))
			if err := ss.exec(ctx, changeTimeout, "kill the SQL thread", "KILL CONNECTION ?", r.int("id")); err != nil {
				return err
			}
		}
		return rows.err()
	})
}
