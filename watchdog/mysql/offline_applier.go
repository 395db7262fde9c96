package mysql

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// This file keeps a long transaction of the applier (SQL thread) from blocking [Server.TakeOffline].
//
// MySQL can block all writers only with the global read lock, which waits for the applier's statement. So the applier
// is stopped first, and its transaction is rolled back. It stays in the relay log.
//
// MariaDB's applier is never stopped, because MariaDB discards the relay log once both threads have been stopped. A
// backup lock blocks commits there, and does not wait for InnoDB statements or for ALTER TABLE.
//
// Neither engine can roll back changes to a table such as MyISAM. Such a statement is always left to finish.

// interruptApplierAfter is how long the applier gets to finish its transaction before that is rolled back.
const interruptApplierAfter = time.Second

// QuiesceApplier returns once the applier no longer blocks [Server.TakeOffline]. Clients and the I/O thread are not
// affected, and only ctx limits the wait. If it has to stop the applier, it calls willStop first, and the caller must
// start the applier again. After an error, the applier may still be stopping.
func (s *Server) QuiesceApplier(ctx context.Context, willStop func() error) error {
	return s.withSession(ctx, func(ss *session) error {
		channels, err := ss.replicaStatus(ctx)
		if err != nil {
			return err
		}
		applierRuns := func(r *row) bool { return parseSourceStatus(r).Applier.Running == state.ThreadRunning }
		if !slices.ContainsFunc(channels, applierRuns) {
			return nil
		}
		return ss.version.quiesceApplier(ctx, ss, willStop)
	})
}

// quiesceApplier stops the applier. STOP REPLICA alone would let ALTER TABLE and each worker's transaction finish.
func (mySQL) quiesceApplier(ctx context.Context, ss *session, willStop func() error) error {
	if err := willStop(); err != nil {
		return err
	}

	started := time.Now()
	defer ss.server.keepUnblocking(ctx, func(ctx context.Context) error {
		if time.Since(started) < interruptApplierAfter {
			return nil
		}
		return ss.server.interruptApplier(ctx)
	})()
	return ss.exec(ctx, 0, "stop the SQL thread", ss.version.syntax().stopReplica+" SQL_THREAD")
}

// interruptibleAppliers selects MySQL's applier threads whose work can be rolled back: those in an InnoDB transaction,
// in ALTER TABLE, or still waiting for a table. enforce_gtid_consistency keeps other engines out of such a transaction.
// terminology_use_previous selects the older thread names.
const interruptibleAppliers = `SELECT t.PROCESSLIST_ID AS id FROM performance_schema.threads AS t
	WHERE t.NAME IN ('thread/sql/replica_sql', 'thread/sql/replica_worker', 'thread/sql/slave_sql', 'thread/sql/slave_worker')
	AND t.PROCESSLIST_COMMAND <> 'Killed' AND (
		t.PROCESSLIST_ID IN (SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX
			WHERE trx_rows_modified > 0 OR trx_state = 'LOCK WAIT')
		OR t.THREAD_ID IN (SELECT OWNER_THREAD_ID FROM performance_schema.metadata_locks
			WHERE OBJECT_TYPE = 'TABLE' AND (LOCK_STATUS = 'PENDING' OR LOCK_TYPE IN ('SHARED_UPGRADABLE', 'SHARED_NO_WRITE'))))`

// interruptApplier kills MySQL's applier threads whose work can be rolled back.
func (s *Server) interruptApplier(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		rows, err := ss.query(ctx, "look for a busy SQL thread", interruptibleAppliers)
		for _, r := range rows {
			id := r.unsigned("id")
			s.opts.Logger.Info("rolling back the SQL thread's transaction, which stays in the relay log", "session", id)
			killErr := ss.exec(ctx, changeTimeout, "interrupt the SQL thread", "KILL CONNECTION ?", id)
			if errno(killErr) != errnoNoSuchThread {
				err = errors.Join(err, killErr)
			}
		}
		return errors.Join(err, rows.err())
	})
}

// quiesceApplier waits for the end of a statement that would block the backup lock.
func (mariaDB) quiesceApplier(ctx context.Context, ss *session, _ func() error) error {
	defer ss.disconnect() // releases the lock
	return ss.blockNonTransactionalWrites(ctx, 0)
}

// blockNonTransactionalWrites takes MariaDB's backup lock up to the stage that blocks DDL and writes to tables such as
// MyISAM. It waits for such writes, and with a timeout of 0, only ctx limits that.
func (ss *session) blockNonTransactionalWrites(ctx context.Context, timeout time.Duration) error {
	if timeout == 0 {
		if err := ss.exec(ctx, changeTimeout, "set lock_wait_timeout", "SET SESSION lock_wait_timeout = 86400"); err != nil {
			return err
		}
	}
	return ss.run(ctx, timeout,
		statement{what: "take the backup lock", text: "BACKUP STAGE START"},
		statement{what: "block DDL and non-transactional writes", text: "BACKUP STAGE BLOCK_DDL"})
}

// isApplying reports whether the applier runs, and has not applied all that the server has received.
func (s *Server) isApplying(ctx context.Context) bool {
	obs := s.Observe(ctx)
	source := obs.Source()
	if source == nil || source.Applier.Running != state.ThreadRunning {
		return false
	}

	received, err := obs.ExecutedAndReceived()
	if err != nil {
		return false
	}
	applied, err := gtidset.Subset(received, obs.Executed)
	return err == nil && !applied
}
