package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
)

// This file has the four ways to set a server read-only. All of them set super_read_only (read_only on MariaDB) and
// disconnect clients. They are not interchangeable, because their guarantees differ:
//
// SetReadOnly is for a server that is writable but should not be.
//   - Clients that block it are disconnected after clientGracePeriod.
//   - It yields to a manual promotion with SET GLOBAL, unless the caller overrides that.
//   - It keeps no lock. After an error the server may still be writable.
//
// Demote is for a planned change such as a switchover, and for undoing an unfinished promotion.
//   - It leaves it to the caller when to disconnect the clients. It fails if it is blocked for clientGracePeriod.
//   - On MariaDB it keeps the global read lock until Release, which also stops accounts that bypass read_only.
//   - After an error the server may or may not be read-only.
//
// Fence is for a primary that must stop writes, because it loses its lease or is replaced by force.
//   - Clients that block it are killed almost at once. On MySQL it may turn semi-sync off to release their commits.
//   - No client receives an OK for a commit that is still waiting for a replica.
//   - It keeps no lock, so MariaDB accounts that bypass read_only can reconnect and write.
//   - After an error the caller must kill mysqld.
//
// TakeOffline is for a server whose data is about to be replaced.
//   - It also stops the I/O thread and, on MySQL, sets offline_mode.
//   - It fails if a server that was read-only has been made writable in the meantime.
//   - It keeps a lock that blocks all commits. It is the only one that undoes its changes after an error.

// clientGracePeriod is how long clients may block setting the server read-only before SetReadOnly disconnects them
// or Demote fails.
const clientGracePeriod = 2 * time.Second

// errMadeWritable means that SetReadOnly yielded to a manual promotion.
var errMadeWritable = errors.New("mysqld was made writable with SET GLOBAL in the meantime, so resilver leaves it writable")

// SetReadOnly turns on read_only, and super_read_only on MySQL. It then disconnects clients, so that writers reconnect
// to the primary.
//
// If someone has made the server writable with SET GLOBAL, SetReadOnly assumes a manual promotion, leaves the server
// writable and returns an error. A caller that knows about that change can override the check by setting force.
func (s *Server) SetReadOnly(ctx context.Context, force bool) error {
	err := s.withSession(ctx, func(ss *session) error { return ss.setReadOnly(ctx, clientGracePeriod, force) })
	if !errors.Is(err, ErrStatementTimeout) {
		return err
	}

	// A client's statement or lock blocks the change. That client would be disconnected afterwards anyway.
	err = s.withSession(ctx, func(ss *session) error {
		if !force {
			if err := ss.checkNotMadeWritable(ctx); err != nil {
				return err
			}
		}
		return ss.disconnectBlockingClients(ctx, clientGracePeriod)
	})
	if err != nil {
		return err
	}

	return s.withSession(ctx, func(ss *session) error { return ss.setReadOnly(ctx, changeTimeout, force) })
}

// setReadOnly makes one attempt to set the server read-only and disconnect its clients. Unless force is true, a server
// that someone has made writable with SET GLOBAL stays writable, and the result is errMadeWritable.
func (ss *session) setReadOnly(ctx context.Context, timeout time.Duration, force bool) error {
	syntax := ss.version.syntax()
	if syntax.lockBeforeReadOnly != "" {
		defer ss.disconnect() // releases the lock
		if err := ss.exec(ctx, timeout, "take the global read lock", syntax.lockBeforeReadOnly); err != nil {
			return err
		}
	}

	// The server checks for a manual promotion within the SET statement, because an earlier check could be stale.
	// A server that is read-only by now stays read-only.
	value := "@@GLOBAL.read_only OR NOT " + syntax.readOnlySetBySQL
	if force {
		value = "ON"
	}
	name := syntax.readOnlyVariable
	if err := ss.exec(ctx, timeout, "set "+name, "SET GLOBAL "+name+" = "+value); err != nil {
		return err
	}

	access, err := ss.version.accessVariables(ctx, ss)
	if err != nil {
		return err
	}
	if !access.ReadOnly {
		return errMadeWritable
	}
	return ss.disconnectClients(ctx)
}

// checkNotMadeWritable returns errMadeWritable if SET GLOBAL has set read_only since the server started. The caller has
// found the server writable, so such a statement means a manual promotion.
func (ss *session) checkNotMadeWritable(ctx context.Context) error {
	r, err := ss.queryRow(ctx, "read the origin of read_only", "SELECT "+ss.version.syntax().readOnlySetBySQL+" AS by_statement")
	if err != nil {
		return err
	}
	if r.yes("by_statement") {
		return errMadeWritable
	}
	return r.err()
}

// demotedPrimary is a primary that [Server.Demote] has set read-only. On MariaDB, ss holds the global read lock.
type demotedPrimary struct{ ss *session }

// Demote sets the primary read-only. The result keeps the session open for the next steps of the switchover, and the
// caller must release it. If a client's statement blocks the change, Demote fails and does not kill that statement.
// After an error the server may or may not be read-only.
func (s *Server) Demote(ctx context.Context) (model.DemotedPrimary, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}

	if err := ss.demote(ctx); err != nil {
		ss.disconnect()
		if errors.Is(err, ErrStatementTimeout) {
			return nil, fmt.Errorf("%w%s", err, s.describeOldestStatement(ctx))
		}
		return nil, err
	}
	return demotedPrimary{ss}, nil
}

// demote sets the server read-only for [Server.Demote]. On MariaDB the session keeps the global read lock.
func (ss *session) demote(ctx context.Context) error {
	// The server needs its own timeout, because the sidecar may die before it can kill a blocked statement.
	lockWaitSeconds := int(2 * clientGracePeriod.Seconds())
	err := ss.exec(ctx, changeTimeout, "set lock_wait_timeout", "SET SESSION lock_wait_timeout = ?", lockWaitSeconds)
	if err != nil {
		return err
	}

	syntax := ss.version.syntax()
	if syntax.lockBeforeReadOnly != "" {
		if err := ss.exec(ctx, clientGracePeriod, "take the global read lock", syntax.lockBeforeReadOnly); err != nil {
			return err
		}
	}

	name := syntax.readOnlyVariable
	return ss.exec(ctx, clientGracePeriod, "set "+name, "SET GLOBAL "+name+" = ON")
}

// describeOldestStatement returns text to append to a timeout error. The text lists the likely causes, and names the
// session of the longest-running client statement, if there is one.
func (s *Server) describeOldestStatement(ctx context.Context) string {
	rows, _ := inSession(ctx, s, func(ss *session) (resultSet, error) { // the timeout is reported even without this detail
		return ss.query(ctx, "list sessions", "SELECT ID AS id, USER AS user, TIME AS seconds FROM "+ss.version.syntax().processListTable+" "+whereClientSessions+" AND COMMAND <> 'Sleep' ORDER BY TIME DESC LIMIT 1")
	})
	const why = "; blocked by a running write, a lock, or a commit waiting for a semi-sync acknowledgement"
	if len(rows) == 0 {
		return why
	}
	return fmt.Sprintf("%s: the oldest statement is in session %d (%s), running for %d s", why, rows[0].unsigned("id"), rows[0].text("user"), rows[0].int("seconds"))
}

// Position returns the final GTID position of the former primary. It fails if someone has made that server writable
// again, because the position could then still advance.
func (p demotedPrimary) Position(ctx context.Context) (string, error) {
	access, err := p.ss.version.accessVariables(ctx, p.ss)
	if err != nil {
		return "", err
	}
	if !access.SuperReadOnly {
		return "", errors.New("the server was made writable again outside resilver")
	}
	return p.ss.position(ctx)
}

// DisconnectClients kills the client sessions, so that they reconnect to the new primary. It spares a session that is
// cloning this server for another node (isDonor).
func (p demotedPrimary) DisconnectClients(ctx context.Context) error {
	isDonor := p.donorSessionMatcher()
	_, err := p.ss.killClientsWhere(ctx, func(client processInfo) bool { return !isDonor(client) })
	return err
}

// donorSessionMatcher returns a function that reports whether a session is cloning this server for another node.
func (p demotedPrimary) donorSessionMatcher() func(processInfo) bool {
	account := ""
	if p.ss.server.opts.DonorAccount != nil {
		account = p.ss.server.opts.DonorAccount()
	}
	return func(client processInfo) bool {
		return account != "" && client.user == account && client.host == "localhost"
	}
}

// Release closes the session that has set the former primary read-only. On MariaDB that session holds the global read
// lock, which may be all that keeps waiting clients from writing. Release therefore first disconnects MariaDB's clients
// that are waiting for a lock. It spares a session that is cloning this server for another node (isDonor).
func (p demotedPrimary) Release(ctx context.Context) {
	if p.ss.version.syntax().lockBeforeReadOnly != "" {
		isDonor := p.donorSessionMatcher()
		mayWrite := func(client processInfo) bool { return client.isBlocked() && !isDonor(client) }
		if _, err := p.ss.killClientsWhere(ctx, mayWrite); err != nil {
			p.ss.server.opts.Logger.Debug("could not disconnect the blocked clients of the former primary", "error", err)
		}
	}
	p.ss.disconnect()
}

// Fence sets a primary read-only and disconnects its clients. It is used when the primary's lease, its time-limited
// right to accept writes, ends. It never lets a client receive an OK for a commit that is still waiting for semi-sync.
// After an error the server may still be writable, possibly with semi-sync turned off, and the caller must kill mysqld.
func (s *Server) Fence(ctx context.Context) error { return s.urgent().fence(ctx) }

// fence sets the server read-only, kills the clients that block that change, and then disconnects all other clients.
// See [Server.Fence] for its guarantees.
func (s *Server) fence(ctx context.Context) error {
	setter, err := s.session(ctx)
	if err != nil {
		return err
	}

	if setter.version.flavor == flavorMariaDB {
		// Check the setting rather than the status: semi-sync that has timed out can resume at any moment.
		semiSync, err := setter.readSemiSyncVariables(ctx)
		if err != nil {
			setter.release()
			return err
		}
		if isYes(semiSync[sourceSide+"enabled"].Value) {
			setter.release()
			return s.fenceSemiSyncMariaDB(ctx)
		}
	}

	// One session sets the variable, while a second one kills whatever blocks it.
	done := make(chan error, 1)
	go func() {
		defer setter.disconnect()
		// The statement outlives ctx: until mysqld is killed, it is what blocks new writers.
		query := setter.version.syntax().fenceStatement()
		done <- setter.exec(context.WithoutCancel(ctx), slowTimeout, "set the primary read-only", query)
	}()

	return s.withSession(ctx, func(ss *session) error {
		for {
			select {
			case err := <-done:
				return errors.Join(err, ss.disconnectClients(ctx))
			case <-time.After(positionPollInterval / 5):
			}
			if err := ss.unblockFence(ctx, setter.id); err != nil {
				return err
			}
		}
	})
}

// fenceStatement returns the statement that sets the server read-only.
func (s *sqlSyntax) fenceStatement() string { return "SET GLOBAL " + s.readOnlyVariable + " = ON" }

// fenceLockTimeout is how long one attempt at the global read lock may take while fencing.
const fenceLockTimeout = 400 * time.Millisecond

// fenceSemiSyncMariaDB sets a MariaDB primary with semi-sync read-only, and disconnects its clients. After each timeout
// it disconnects the clients that block the change and retries, until ctx ends.
//
// Killing a session that waits for a semi-sync acknowledgement would send an OK to the other clients in its group
// commit. So both steps take a lock that blocks commits before they kill any session. MariaDB grants no such lock while
// a commit is waiting, and the result is then [ErrCommitsWait].
func (s *Server) fenceSemiSyncMariaDB(ctx context.Context) error {
	for {
		err := s.withSession(ctx, func(ss *session) error { return ss.setReadOnly(ctx, fenceLockTimeout, true) })
		if !errors.Is(err, ErrStatementTimeout) || ctx.Err() != nil {
			return err
		}

		err = s.withSession(ctx, func(ss *session) error { return ss.disconnectBlockingClients(ctx, fenceLockTimeout) })
		if err != nil && !errors.Is(err, ErrStatementTimeout) {
			return err
		}
	}
}

// unblockFence kills all clients if a lock blocks the session that is setting the server read-only. setterID is the
// connection id of that session, the setter.
//
// On MySQL, KILL does not release a commit that waits for a semi-sync acknowledgement. Only turning semi-sync off does,
// and that sends an OK to any client that is still connected. So unblockFence turns semi-sync off only when every
// killed client has lost its connection, and the setter's lock request already blocks new writers.
func (ss *session) unblockFence(ctx context.Context, setterID uint64) error {
	if waiting, err := ss.isWaitingForLock(ctx, setterID); err != nil || !waiting {
		return err
	}
	killed, err := ss.killClients(ctx)
	if err != nil || ss.version.flavor == flavorMariaDB {
		return err
	}
	if acks, err := ss.ackState(ctx); err != nil || acks.waiting == 0 {
		return err
	}

	// MySQL defers a KILL during parts of DDL, so a killed client may still be connected.
	stillConnected := func(p processInfo) bool { return !p.disconnected() }
	if found, err := ss.anySessionMatches(ctx, killed, stillConnected); err != nil || found {
		return err
	}

	semiSync, err := ss.readSemiSyncVariables(ctx)
	if err != nil {
		return err
	}
	// Check again at the last moment that the setter still blocks new writers.
	if waiting, err := ss.isWaitingForLock(ctx, setterID); err != nil || !waiting {
		return err
	}
	_, err = semiSync.set(ctx, ss, sourceSide+"enabled", "OFF")
	return err
}

// isWaitingForLock reports whether the session with this id is waiting for a lock.
func (ss *session) isWaitingForLock(ctx context.Context, id uint64) (bool, error) {
	return ss.anySessionMatches(ctx, []uint64{id}, processInfo.waitsForLock)
}

// TakeOffline sets the server read-only and offline, and blocks all commits; see [OfflineLock]. before must hold the
// server's earlier settings. If a statement fails or times out, TakeOffline restores them, and returns an error that
// names the statement. Call [Server.QuiesceApplier] and stop the I/O thread first.
func (s *Server) TakeOffline(ctx context.Context, before AccessState) (*OfflineLock, error) {
	// The locking session needs the account's current privileges: offline_mode disconnects sessions that began
	// before CONNECTION_ADMIN was granted.
	s.closeIdleSessions()
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}

	lock := &OfflineLock{server: s, session: ss, before: before}
	if err := lock.acquire(ctx); err != nil {
		// A cancelled ctx may be the cause of the error. Undo has its own deadlines.
		return nil, errors.Join(err, lock.Undo(context.WithoutCancel(ctx)))
	}
	return lock, nil
}

// acquire sets the server offline and takes the lock, in that order.
func (l *OfflineLock) acquire(ctx context.Context) error {
	engine := l.session.version
	if err := l.session.exec(ctx, changeTimeout, "set timeouts for the locking session", "SET SESSION wait_timeout = 86400, lock_wait_timeout = 60"); err != nil {
		return err
	}
	if err := engine.setOffline(ctx, l.session, l.before); err != nil {
		return err
	}

	if err := l.Check(ctx); err != nil {
		return err // a server that was promoted meanwhile must not get the lock
	}
	if err := engine.takeLock(ctx, l); err != nil {
		return err
	}
	return l.Check(ctx)
}
