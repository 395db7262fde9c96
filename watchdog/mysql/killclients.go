package mysql

import (
	"context"
	"errors"
	"slices"
	"time"
)

// whereClientSessions are the sessions of all but this account, replication and the server
// itself.
const whereClientSessions = `WHERE ID <> CONNECTION_ID() AND USER NOT IN (SUBSTRING_INDEX(USER(), '@', 1), 'system user', 'event_scheduler', 'unauthenticated user')
	AND COMMAND NOT IN ('Binlog Dump', 'Binlog Dump GTID', 'Daemon')`

// disconnectClients ends every session but those of this account, of replication and
// of the server itself. Attached replicas stay: they have been checked by then.
// So does a client that is just logging in: it may be this account, and one more
// that comes afterwards is no worse.
//
// On MariaDB with semi-sync the caller must have excluded commits, as the global read lock does, or
// use disconnectBlockingClients. Only the leader of a group commit waits for the ACK. If the leader is killed,
// the other sessions of its group receive an OK although no replica has their transactions.
func (ss *session) disconnectClients(ctx context.Context) error {
	_, err := ss.killClients(ctx)
	return err
}

// killClients is disconnectClients, and returns the ids of the sessions.
func (ss *session) killClients(ctx context.Context) (ids []uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	rows, err := ss.query(ctx, "list sessions", "SELECT ID AS id FROM "+ss.version.words().sessions+" "+whereClientSessions)
	if err != nil {
		return nil, err
	}
	for _, r := range rows {
		id := r.unsigned("id")
		if r.err() != nil {
			return nil, r.err()
		}
		err := ss.exec(ctx, changeTimeout, "kill a client session", "KILL CONNECTION ?", id)
		if err != nil && errno(err) != 1094 { // ER_NO_SUCH_THREAD: it has gone by itself
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// disconnectBlockingClients is disconnectClients for a caller that could not get the global read lock. On MariaDB with
// semi-sync it first blocks commits with a backup lock, which does not wait for running InnoDB
// statements. limit bounds the wait for that lock. The session must not be used afterwards.
func (ss *session) disconnectBlockingClients(ctx context.Context, limit time.Duration) error {
	if ss.version.flavor != flavorMariaDB {
		return ss.disconnectClients(ctx)
	}
	v, err := ss.semiSync(ctx)
	if err != nil {
		return err
	}
	if !isYes(v[sourceSide+"enabled"].Value) {
		return ss.disconnectClients(ctx)
	}
	if err := ss.checkCommitsNotStalled(ctx); err != nil {
		return err
	}
	defer ss.drop() // releases the lock
	if err := ss.run(ctx, limit, statement{what: "take the backup lock", text: "BACKUP STAGE START"},
		statement{what: "block commits", text: "BACKUP STAGE BLOCK_COMMIT"}); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	killed, err := ss.killClients(ctx)
	// A killed session that still runs could lead a group commit once the lock is released.
	for running := true; running && err == nil; time.Sleep(followPause / 5) {
		running, err = ss.anySession(ctx, killed, func(*row) bool { return true })
	}
	return err
}

// anySession reports whether one of these sessions still exists and matches.
func (ss *session) anySession(ctx context.Context, ids []uint64, matches func(*row) bool) (bool, error) {
	rows, err := ss.query(ctx, "list sessions", "SHOW PROCESSLIST") // performance_schema does not show that a session is killed
	found := slices.ContainsFunc(rows, func(r *row) bool { return slices.Contains(ids, r.unsigned("Id")) && matches(r) })
	return found, errors.Join(err, rows.err())
}
