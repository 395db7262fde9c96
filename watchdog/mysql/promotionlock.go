package mysql

import (
	"context"
	"math/rand/v2"
	"time"

	"resilver/watchdog/model"
)

// errLockWaitTimeout is ER_LOCK_WAIT_TIMEOUT.
const errLockWaitTimeout = 1205

// PromotionLock returns the lock that would block this server's promotion now, if there is one.
func (s *Server) PromotionLock(ctx context.Context) (model.Lock, error) {
	return in(ctx, s, func(ss *session) (model.Lock, error) {
		if ss.version.flavor == flavorMariaDB {
			return ss.probeGlobalReadLock(ctx)
		}
		return ss.findInstanceLock(ctx)
	})
}

// instanceLocks lists the global read lock first. A request that still waits blocks writers, too.
const instanceLocks = `SELECT t.PROCESSLIST_ID AS id, l.OBJECT_TYPE = 'GLOBAL' AS blocks_writes
	FROM performance_schema.metadata_locks AS l JOIN performance_schema.threads AS t ON t.THREAD_ID = l.OWNER_THREAD_ID
	WHERE l.OBJECT_TYPE IN ('GLOBAL', 'BACKUP LOCK') AND l.LOCK_TYPE = 'SHARED' ORDER BY blocks_writes DESC LIMIT 1`

func (ss *session) findInstanceLock(ctx context.Context) (model.Lock, error) {
	rows, err := ss.query(ctx, "look for backup locks", instanceLocks)
	if err != nil || len(rows) == 0 {
		return model.Lock{}, err
	}
	lock := model.Lock{Kind: model.BackupLock, Session: rows[0].unsigned("id")}
	if rows[0].yes("blocks_writes") {
		lock.Kind = model.GlobalReadLock
	}
	return lock, rows.err()
}

// A reader of mysql.event can make one probe fail. A global read lock makes all of them fail.
const (
	lockProbes     = 4
	lockProbePause = 10 * time.Millisecond
)

// probeGlobalReadLock tries an update that matches no row, because MariaDB lists no locks by default.
func (ss *session) probeGlobalReadLock(ctx context.Context) (model.Lock, error) {
	for range lockProbes {
		err := ss.exec(ctx, ss.s.o.Timeout, "look for the global read lock",
			"SET STATEMENT lock_wait_timeout = 0 FOR UPDATE mysql.event SET status = status WHERE FALSE")
		if errno(err) != errLockWaitTimeout {
			return model.Lock{}, err
		}
		time.Sleep(lockProbePause + rand.N(lockProbePause)) //nolint:gosec // only so that two probes do not meet again
	}
	return model.Lock{Kind: model.GlobalReadLock}, nil
}
