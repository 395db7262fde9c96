package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// killBlockersAfter is how long the global read lock may take before what is in its way is
// ended.
const killBlockersAfter = 300 * time.Millisecond

func (c *OfflineLock) takeGlobalReadLock(ctx context.Context) error {
	return c.lock.exec(ctx, changeTimeout, "take the global read lock", "FLUSH TABLES WITH READ LOCK")
}

// takeLock: here a lock that is given up has kept nobody waiting but writers.
func (mariaDB) takeLock(ctx context.Context, c *OfflineLock) error { return c.takeGlobalReadLock(ctx) }

// takeLock asks for the lock only once nothing is left from before the server was
// closed. A FLUSH TABLES that is given up leaves all who want a table waiting
// ("Waiting for table flush") until the last one who had it open has ended, and
// nothing but that end helps them. So what has begun since then is ended where
// the lock is not had quickly: the whole server is about to be.
func (mySQL) takeLock(ctx context.Context, c *OfflineLock) error {
	if err := c.waitForOldBlockers(ctx); err != nil {
		return err
	}
	return c.lockKillingBlockers(ctx)
}

// lockKillingBlockers takes the lock, and ends what would keep it from that.
func (c *OfflineLock) lockKillingBlockers(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- c.takeGlobalReadLock(ctx) }()
	for {
		select {
		case err := <-done:
			if err != nil {
				c.killBlockers(context.WithoutCancel(ctx))
			}
			return err
		case <-time.After(killBlockersAfter):
			c.killBlockers(ctx)
		}
	}
}

// waitForOldBlockers waits a little for those whom offline_mode has ended, and for short
// statements of those whom it leaves alone; it gives up at once where one lasts.
func (c *OfflineLock) waitForOldBlockers(ctx context.Context) error {
	w := blockerTracker{s: c.server}
	for began := time.Now(); ; {
		list, err := w.look(ctx)
		if w.blind(err) {
			return nil
		}
		if err != nil {
			return err
		}
		since, left := time.Since(began), Blocker{}
		for _, h := range list {
			if h.Age+time.Second <= since { // the server counts whole seconds
				continue // it began later
			}
			if h.stays && h.Age >= longRunningAge || since >= longRunningAge {
				return fmt.Errorf("the global read lock would have to wait for %s", h)
			}
			left = h
		}
		if left.ID == 0 {
			return nil
		}
		if err := w.pause(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("wait for %s: %w", left, err)
		}
	}
}

// killBlockers ends what stands between the global read lock and this server.
func (c *OfflineLock) killBlockers(ctx context.Context) {
	log := c.server.o.Logger
	err := c.server.with(ctx, func(ss *session) error {
		list, err := ss.version.blockers(ctx, ss)
		for _, h := range list {
			kill := "KILL QUERY ?"
			if h.lock != "" {
				kill = "KILL CONNECTION ?" // no statement holds it
			}
			log.Info("killing a statement or session that started while mysqld was being taken offline", "session", h.Session, "doing", h.Activity)
			if e := ss.exec(ctx, changeTimeout, "kill a blocking statement", kill, h.ID); errno(e) != 1094 { // ER_NO_SUCH_THREAD
				err = errors.Join(err, e)
			}
		}
		return err
	})
	if err != nil {
		log.Warn("could not kill the session that blocks the global read lock", "error", err)
	}
}
