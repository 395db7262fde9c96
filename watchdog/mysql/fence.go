package mysql

import (
	"context"
	"errors"
	"net"
	"time"
)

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
		closed <- closer.exec(context.WithoutCancel(ctx), closeLimit, "set the primary read-only", "SET GLOBAL "+closer.version.words().closes+" = ON")
	}()
	return s.with(ctx, func(ss *session) error {
		for {
			select {
			case err := <-closed:
				return errors.Join(err, ss.endClients(ctx))
			case <-time.After(followPause / 5):
			}
			if err := ss.clearTheWay(ctx, closer.id); err != nil {
				return err
			}
		}
	})
}

// fenceLockLimit is how long one attempt at the global read lock may take while fencing.
const fenceLockLimit = 400 * time.Millisecond

// fenceSemiSyncMariaDB kills sessions only while it holds a lock that excludes commits: see endClients.
// No such lock is granted while a commit waits for an ACK, and the result is then ErrCommitsWait.
func (s *Server) fenceSemiSyncMariaDB(ctx context.Context) error {
	for {
		err := s.with(ctx, func(ss *session) error { return ss.closeToWriters(ctx, fenceLockLimit, true) })
		if errors.Is(err, ErrStatementTimeout) && ctx.Err() == nil {
			err = s.with(ctx, func(ss *session) error { return ss.endBlockingClients(ctx, fenceLockLimit) })
			if err == nil || errors.Is(err, ErrStatementTimeout) {
				continue
			}
		}
		return err
	}
}

// clearTheWay kills the sessions that block closer, the session that sets the server read-only.
//
// On MySQL, KILL does not release a commit that waits for an ACK; only turning semi-sync off does, and
// that sends an OK to any client still connected. It is therefore turned off only when closer already
// blocks new writers, and every session from before that has lost its connection.
func (ss *session) clearTheWay(ctx context.Context, closer uint64) error {
	if blocks, err := ss.awaitsLock(ctx, closer); err != nil || !blocks {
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
	if blocks, err := ss.awaitsLock(ctx, closer); err != nil || !blocks {
		return err
	}
	_, err = v.set(ctx, ss, sourceSide+"enabled", "OFF")
	return err
}

// awaitsLock reports whether a session waits for a lock. Its request blocks later writers.
func (ss *session) awaitsLock(ctx context.Context, id uint64) (bool, error) {
	rows, err := ss.query(ctx, "list sessions", "SELECT ID FROM "+ss.version.words().sessions+" WHERE ID = ? AND COMMAND = 'Query' AND STATE LIKE 'Waiting for %'", id)
	return len(rows) > 0, err
}

// ProbeSocket says that the server speaks to a new connection, as it does beside a lock or a full disk.
func (s *Server) ProbeSocket(ctx context.Context) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", s.o.Socket)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}
