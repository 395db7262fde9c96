package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// killBlockersAfter is how long to wait for the global read lock before killing what blocks it.
const killBlockersAfter = 300 * time.Millisecond

func (l *OfflineLock) takeGlobalReadLock(ctx context.Context) error {
	return l.session.exec(ctx, changeTimeout, "take the global read lock", "FLUSH TABLES WITH READ LOCK")
}

// takeLock takes the backup lock that blocks commits. Unlike the MySQL version, it does not kill the sessions that block
// the lock. That is unnecessary on MariaDB, where a lock request that times out has delayed only writers.
func (mariaDB) takeLock(ctx context.Context, lock *OfflineLock) error {
	timeout := changeTimeout
	if lock.server.isApplying(ctx) {
		timeout = 0 // the applier may have begun another statement that cannot be rolled back
	}
	if err := lock.session.blockNonTransactionalWrites(ctx, timeout); err != nil {
		return err
	}
	return lock.session.exec(ctx, changeTimeout, "block commits", "BACKUP STAGE BLOCK_COMMIT")
}

// takeLock takes the global read lock. It first waits for the end of the blocking sessions that began before
// offline_mode was set. Sessions that begin to block later are killed if the lock is not granted quickly. The server is
// about to be stopped anyway.
//
// Giving up on the lock would do more harm. After an abandoned FLUSH TABLES, every session that uses a table stays in
// "Waiting for table flush" until the last statement that had the table open ends. Nothing else ends that wait.
func (mySQL) takeLock(ctx context.Context, lock *OfflineLock) error {
	if err := lock.waitForOldBlockers(ctx); err != nil {
		return err
	}
	return lock.lockKillingBlockers(ctx)
}

// lockKillingBlockers takes the global read lock, and kills the statements and sessions that block the request. It
// kills them once more if the request fails, so that no other session is left waiting for a table flush.
func (l *OfflineLock) lockKillingBlockers(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- l.takeGlobalReadLock(ctx) }()
	for {
		select {
		case err := <-done:
			if err != nil {
				l.killBlockers(context.WithoutCancel(ctx))
			}
			return err
		case <-time.After(killBlockersAfter):
			l.killBlockers(ctx)
		}
	}
}

// waitForOldBlockers waits for the sessions that would block a request for the global read lock now. offline_mode has
// killed some of them, but they have not ended yet. The others are privileged sessions, which offline_mode spares.
// Sessions that begin to block during the wait are ignored.
//
// It fails after waiting for longRunningAge. It fails at once if a privileged session (needsOperator) has already been
// blocking for that long. If the server refuses to list the blocking sessions, it returns nil.
func (l *OfflineLock) waitForOldBlockers(ctx context.Context) error {
	tracker := blockerTracker{server: l.server}
	start := time.Now()
	for {
		blockers, err := tracker.poll(ctx)
		if tracker.isQueryRefused(err) {
			return nil // the server refuses to list blockers
		}
		if err != nil {
			return err
		}

		waited := time.Since(start)
		var remaining Blocker
		for _, blocker := range blockers {
			startedLater := blocker.Age+time.Second <= waited // the server reports whole seconds
			if startedLater {
				continue
			}
			unlikelyToEnd := blocker.needsOperator && blocker.Age >= longRunningAge
			if unlikelyToEnd || waited >= longRunningAge {
				return fmt.Errorf("the global read lock would have to wait for %s", blocker)
			}
			remaining = blocker
		}
		if remaining.ID == 0 {
			return nil
		}

		if err := tracker.sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("wait for %s: %w", remaining, err)
		}
	}
}

// killBlockers kills the statements and sessions that block the global read lock. It only logs failures.
func (l *OfflineLock) killBlockers(ctx context.Context) {
	log := l.server.opts.Logger
	err := l.server.withSession(ctx, func(ss *session) error {
		list, err := ss.version.listBlockers(ctx, ss)
		for _, blocker := range list {
			kill := "KILL QUERY ?"
			if blocker.lockKey != "" {
				kill = "KILL CONNECTION ?" // the lock belongs to the session, not to a statement
			}

			log.Info("killing a statement or session that started while mysqld was being taken offline",
				"session", blocker.Session, "doing", blocker.Activity)
			killErr := ss.exec(ctx, changeTimeout, "kill a blocking statement", kill, blocker.ID)
			if errno(killErr) != errnoNoSuchThread {
				err = errors.Join(err, killErr)
			}
		}
		return err
	})
	if err != nil {
		log.Warn("could not kill the session that blocks the global read lock", "error", err)
	}
}
