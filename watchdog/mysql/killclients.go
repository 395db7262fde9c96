package mysql

import (
	"context"
	"slices"
	"time"
)

// errnoNoSuchThread is ER_NO_SUCH_THREAD: the session to kill has already ended.
const errnoNoSuchThread = 1094

// whereClientSessions selects all sessions except those of resilver's account, replication and the server itself.
const whereClientSessions = `WHERE ID <> CONNECTION_ID() AND USER NOT IN (SUBSTRING_INDEX(USER(), '@', 1), 'system user', 'event_scheduler', 'unauthenticated user')
	AND COMMAND NOT IN ('Binlog Dump', 'Binlog Dump GTID', 'Daemon')`

// disconnectClients kills all sessions except those of resilver's account, replication and the server itself. It spares
// a client that is still logging in: that may be resilver itself, and is no worse than a client that connects a moment
// later. Replicas stay connected, because callers have checked this server's list of replicas beforehand.
//
// On MariaDB with semi-sync the caller must have blocked commits, as the global read lock does, or use
// disconnectBlockingClients. Only the leader of a group commit waits for the ACK. If the leader is killed, the other
// sessions of its group receive an OK although no replica has their transactions.
func (ss *session) disconnectClients(ctx context.Context) error {
	_, err := ss.killClients(ctx)
	return err
}

// killClients kills all client sessions and returns their ids. It spares replicas, resilver's own account and the
// server's threads. On MariaDB with semi-sync, the caller must have blocked commits first; disconnectClients explains
// why.
func (ss *session) killClients(ctx context.Context) (ids []uint64, err error) {
	return ss.killClientsWhere(ctx, func(processInfo) bool { return true })
}

// killClientsWhere kills the client sessions that match, and returns their ids.
func (ss *session) killClientsWhere(ctx context.Context, matches func(processInfo) bool) (ids []uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	list, err := ss.processList(ctx)
	if err != nil {
		return nil, err
	}

	for _, p := range list {
		if !ss.isClient(p) || !matches(p) {
			continue
		}
		err := ss.exec(ctx, changeTimeout, "kill a client session", "KILL CONNECTION ?", p.id)
		if err != nil && errno(err) != errnoNoSuchThread {
			return nil, err
		}
		ids = append(ids, p.id)
	}
	return ids, nil
}

// disconnectBlockingClients kills all client sessions. It is for callers that have failed to get the global read lock,
// so commits are not blocked yet. The session ss must not be used afterwards.
//
// MariaDB with semi-sync needs more care. Killing the leader of a group commit would give the rest of its group an OK
// without a replica's ACK. Commits are therefore blocked with a backup lock until the killed sessions have ended. That
// lock does not wait for running InnoDB statements. If commits are already stalled, the function returns ErrCommitsWait
// and kills nothing.
func (ss *session) disconnectBlockingClients(ctx context.Context, lockTimeout time.Duration) error {
	if ss.version.flavor != flavorMariaDB {
		return ss.disconnectClients(ctx)
	}
	semiSync, err := ss.readSemiSyncVariables(ctx)
	if err != nil {
		return err
	}
	if !isYes(semiSync[sourceSide+"enabled"].Value) {
		return ss.disconnectClients(ctx)
	}

	if err := ss.checkCommitsNotStalled(ctx); err != nil {
		return err
	}
	defer ss.disconnect() // releases the lock
	err = ss.run(ctx, lockTimeout,
		statement{what: "take the backup lock", text: "BACKUP STAGE START"},
		statement{what: "block commits", text: "BACKUP STAGE BLOCK_COMMIT"})
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	killed, err := ss.killClients(ctx)
	if err != nil {
		return err
	}

	// Wait for the killed sessions to end: one of them could lead a group commit once the lock is released.
	for {
		running, err := ss.anySessionMatches(ctx, killed, func(processInfo) bool { return true })
		time.Sleep(positionPollInterval / 5)
		if err != nil || !running {
			return err
		}
	}
}

// anySessionMatches reports whether the process list has a session with one of the given ids for which the matches
// function returns true.
func (ss *session) anySessionMatches(ctx context.Context, ids []uint64, matches func(processInfo) bool) (bool, error) {
	list, err := ss.processList(ctx)
	return slices.ContainsFunc(list, func(p processInfo) bool { return slices.Contains(ids, p.id) && matches(p) }), err
}
