package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
)

// clientGracePeriod is how long clients may keep a server from being closed to writers before their
// sessions are ended.
const clientGracePeriod = 2 * time.Second

// errMadeWritable is a server that is left open.
var errMadeWritable = errors.New("mysqld was made writable with SET GLOBAL in the meantime, so resilver leaves it writable")

// SetReadOnly turns read_only on, on MySQL super_read_only as well, and ends the
// sessions of clients, so that those who wrote here look for the primary. A server that a
// statement has opened stays open, as somebody is promoting it, unless it is known to have been
// opened before.
func (s *Server) SetReadOnly(ctx context.Context, opened bool) error {
	err := s.with(ctx, func(ss *session) error { return ss.setReadOnly(ctx, clientGracePeriod, opened) })
	if !errors.Is(err, ErrStatementTimeout) {
		return err
	}
	// A client's statement or lock is in the way, and its session ends in any case.
	err = s.with(ctx, func(ss *session) error {
		if !opened {
			if err := ss.checkNotMadeWritable(ctx); err != nil {
				return err
			}
		}
		return ss.disconnectBlockingClients(ctx, clientGracePeriod)
	})
	if err != nil {
		return err
	}
	return s.with(ctx, func(ss *session) error { return ss.setReadOnly(ctx, changeTimeout, opened) })
}

// setReadOnly has the server itself say, at that very moment, whether somebody has
// opened it. One that was closed meanwhile stays closed.
func (ss *session) setReadOnly(ctx context.Context, limit time.Duration, opened bool) error {
	w := ss.version.words()
	if w.lockFirst != "" {
		defer ss.drop() // which gives the lock back
		if err := ss.exec(ctx, limit, "take the global read lock", w.lockFirst); err != nil {
			return err
		}
	}
	closes := "@@GLOBAL.read_only OR NOT " + w.readOnlySetBySQL
	if opened {
		closes = "ON"
	}
	if err := ss.exec(ctx, limit, "set "+w.readOnlyVariable, "SET GLOBAL "+w.readOnlyVariable+" = "+closes); err != nil {
		return err
	}
	now, err := ss.version.accessVariables(ctx, ss)
	if err == nil && !now.ReadOnly {
		err = errMadeWritable
	}
	if err != nil {
		return err
	}
	return ss.disconnectClients(ctx)
}

func (ss *session) checkNotMadeWritable(ctx context.Context) error {
	r, err := ss.one(ctx, "read the origin of read_only", "SELECT "+ss.version.words().readOnlySetBySQL+" AS by_statement")
	if err == nil && r.yes("by_statement") {
		err = errMadeWritable
	}
	if err != nil {
		return err
	}
	return r.err()
}

// demotedPrimary is a primary that Resign has closed.
type demotedPrimary struct{ ss *session }

// Demote closes the primary to writers, and ends the sessions of its clients, who then look for the
// next one. It ends no statement for that: where one is in the way for more than a moment it fails,
// and the server may be closed or not.
func (s *Server) Demote(ctx context.Context) (model.DemotedPrimary, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	// The server gives up by itself, too: this process may not be there to kill the statement.
	err = ss.exec(ctx, changeTimeout, "set lock_wait_timeout", "SET SESSION lock_wait_timeout = ?", int(2*clientGracePeriod.Seconds()))
	if lock := ss.version.words().lockFirst; err == nil && lock != "" {
		err = ss.exec(ctx, clientGracePeriod, "take the global read lock", lock)
	}
	if closes := ss.version.words().readOnlyVariable; err == nil {
		err = ss.exec(ctx, clientGracePeriod, "set "+closes, "SET GLOBAL "+closes+" = ON")
	}
	if err == nil {
		err = ss.disconnectClients(ctx)
	}
	if err == nil {
		return demotedPrimary{ss}, nil
	}
	if ss.drop(); errors.Is(err, ErrStatementTimeout) {
		err = fmt.Errorf("%w%s", err, s.describeOldestStatement(ctx))
	}
	return nil, err
}

// describeOldestStatement names the client whose statement has run longest, as an end to a sentence.
func (s *Server) describeOldestStatement(ctx context.Context) string {
	rows, _ := in(ctx, s, func(ss *session) (resultSet, error) { // the failure is told in any case
		return ss.query(ctx, "list sessions", "SELECT ID AS id, USER AS user, TIME AS seconds FROM "+ss.version.words().sessions+" "+whereClientSessions+" AND COMMAND <> 'Sleep' ORDER BY TIME DESC LIMIT 1")
	})
	const why = "; blocked by a running write, a lock, or a commit waiting for a semi-sync acknowledgement"
	if len(rows) == 0 {
		return why
	}
	return fmt.Sprintf("%s: the oldest statement is in session %d (%s), running for %d s", why, rows[0].unsigned("id"), rows[0].text("user"), rows[0].int("seconds"))
}

func (r demotedPrimary) Position(ctx context.Context) (string, error) {
	now, err := r.ss.version.accessVariables(ctx, r.ss)
	if err == nil && !now.SuperReadOnly {
		err = errors.New("the server was made writable again outside resilver")
	}
	if err != nil {
		return "", err
	}
	return r.ss.position(ctx)
}

// Release first ends who has come since: the lock may be all that holds their statements back.
func (r demotedPrimary) Release(ctx context.Context) {
	if err := r.ss.disconnectClients(ctx); err != nil {
		r.ss.s.o.Logger.Debug("could not disconnect the clients of the former primary", "error", err)
	}
	r.ss.drop()
}

// Fence sets a primary read-only when its lease ends, and disconnects its clients. It never lets a
// client receive an OK for a commit that no replica has acknowledged. After an error the server may
// still be writable, even without semi-sync, and the caller must kill the process.
func (s *Server) Fence(ctx context.Context) error {
	closer, err := s.session(ctx)
	if err != nil {
		return err
	}
	if closer.version.flavor == flavorMariaDB {
		// The setting counts, not the status: semi-sync that has timed out can resume at any moment.
		v, err := closer.semiSync(ctx)
		if err != nil || isYes(v[sourceSide+"enabled"].Value) {
			if closer.close(); err != nil {
				return err
			}
			return s.fenceSemiSyncMariaDB(ctx)
		}
	}
	closed := make(chan error, 1)
	go func() {
		defer closer.drop()
		// The statement outlives ctx: until the process is killed, it is what blocks new writers.
		closed <- closer.exec(context.WithoutCancel(ctx), changeTimeout, "set the primary read-only", "SET GLOBAL "+closer.version.words().readOnlyVariable+" = ON")
	}()
	return s.with(ctx, func(ss *session) error {
		for {
			select {
			case err := <-closed:
				return errors.Join(err, ss.disconnectClients(ctx))
			case <-time.After(followPause / 5):
			}
			if err := ss.unblockFence(ctx, closer.id); err != nil {
				return err
			}
		}
	})
}

// fenceLockTimeout is how long one attempt at the global read lock may take while fencing.
const fenceLockTimeout = 400 * time.Millisecond

// fenceSemiSyncMariaDB kills sessions only while it holds a lock that excludes commits: see disconnectClients.
// No such lock is granted while a commit waits for an ACK, and the result is then ErrCommitsWait.
func (s *Server) fenceSemiSyncMariaDB(ctx context.Context) error {
	for {
		err := s.with(ctx, func(ss *session) error { return ss.setReadOnly(ctx, fenceLockTimeout, true) })
		if errors.Is(err, ErrStatementTimeout) && ctx.Err() == nil {
			err = s.with(ctx, func(ss *session) error { return ss.disconnectBlockingClients(ctx, fenceLockTimeout) })
			if err == nil || errors.Is(err, ErrStatementTimeout) {
				continue
			}
		}
		return err
	}
}

// unblockFence kills the sessions that block closer, the session that sets the server read-only.
//
// On MySQL, KILL does not release a commit that waits for an ACK; only turning semi-sync off does, and
// that sends an OK to any client still connected. It is therefore turned off only when closer already
// blocks new writers, and every session from before that has lost its connection.
func (ss *session) unblockFence(ctx context.Context, closer uint64) error {
	if blocks, err := ss.isWaitingForLock(ctx, closer); err != nil || !blocks {
		return err
	}
	killed, err := ss.killClients(ctx)
	if err != nil || ss.version.flavor == flavorMariaDB {
		return err
	}
	if acks, err := ss.ackState(ctx); err != nil || acks.waiting == 0 {
		return err
	}
	if connected, err := ss.anySession(ctx, killed, func(r *row) bool { return r.text("Command") != "Killed" }); err != nil || connected {
		return err // MySQL defers a KILL during parts of DDL
	}
	v, err := ss.semiSync(ctx)
	if err != nil {
		return err
	}
	if blocks, err := ss.isWaitingForLock(ctx, closer); err != nil || !blocks {
		return err
	}
	_, err = v.set(ctx, ss, sourceSide+"enabled", "OFF")
	return err
}

// isWaitingForLock reports whether a session waits for a lock. Its request blocks later writers.
func (ss *session) isWaitingForLock(ctx context.Context, id uint64) (bool, error) {
	rows, err := ss.query(ctx, "list sessions", "SELECT ID FROM "+ss.version.words().sessions+" WHERE ID = ? AND COMMAND = 'Query' AND STATE LIKE 'Waiting for %'", id)
	return len(rows) > 0, err
}

// TakeOffline closes the server. Every statement has its deadline; if one
// fails or hangs, everything is undone again and the error says which.
func (s *Server) TakeOffline(ctx context.Context, before AccessState) (*OfflineLock, error) {
	// The session that stays must have the rights of now: offline_mode ends
	// those that began before CONNECTION_ADMIN was granted.
	s.renew()
	lock, err := s.session(ctx)
	if err != nil {
		return nil, err
	}
	c := &OfflineLock{server: s, lock: lock, before: before}
	if err := c.acquire(ctx); err != nil {
		// The caller's context may be the reason; undoing has deadlines of its own.
		return nil, errors.Join(err, c.Undo(context.WithoutCancel(ctx)))
	}
	return c, nil
}

func (c *OfflineLock) acquire(ctx context.Context) error {
	d := c.lock.version
	if err := c.lock.run(ctx, changeTimeout,
		statement{what: "set timeouts for the locking session", text: "SET SESSION wait_timeout = 86400, lock_wait_timeout = 60"},
		statement{what: "stop the I/O thread", text: d.words().stopReceiver}); err != nil {
		return err
	}
	if err := d.setOffline(ctx, c.lock, c.before); err != nil {
		return err
	}
	if err := c.Check(ctx); err != nil {
		return err // a server that was promoted meanwhile must not get the lock
	}
	if err := d.takeLock(ctx, c); err != nil {
		return err
	}
	return c.Check(ctx)
}
