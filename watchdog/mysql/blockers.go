package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"
)

// longRunningAge is the age from which a statement or a lock is not expected to end soon.
const longRunningAge = 5 * time.Second

// Blocker is a session that stands in the way of taking the server offline: either it would block that step, or it runs
// a backup that the step would abort.
type Blocker struct {
	ID       uint64        // 0 if it is unknown which of the sessions listed in Session blocks
	Session  string        // the session's id and account, for messages
	Activity string        `json:"Doing"` // the kind of statement or lock; never the statement's text
	Age      time.Duration // for a lock, a lower bound

	// lockKey identifies the session's lock from one poll to the next. It is empty if the session only runs a statement.
	lockKey string
	// needsOperator is true if going offline would not disconnect the session, or if the session is a backup.
	needsOperator bool
}

// String describes the session, what it does, and for how long. For a lock the age is followed by "or more", because
// the lock may have been taken before resilver first saw it.
func (b Blocker) String() string {
	suffix := ""
	if b.lockKey != "" {
		suffix = " or more"
	}
	return fmt.Sprintf("%s: %s, for %s%s", b.Session, b.Activity, b.Age.Round(time.Second), suffix)
}

// Blockers lists the sessions that an operator must deal with before [Server.TakeOffline]. These are backups, and other
// sessions that would block TakeOffline and that it would not disconnect. It lists a session only once its statement or
// lock is at least longRunningAge old. Servers do not report how long a lock has been held, so Blockers measures that
// by polling, which can take longRunningAge or more. It never lists resilver's account, replication threads or the
// event scheduler.
//
// If the server refuses to show its sessions, Blockers returns none, because that error would be permanent.
func (s *Server) Blockers(ctx context.Context) ([]Blocker, error) {
	tracker := blockerTracker{server: s}
	start := time.Now()
	for {
		blockers, err := tracker.poll(ctx)
		if tracker.isQueryRefused(err) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}

		var longRunning []Blocker
		lockHeld := false
		for _, blocker := range blockers {
			if !blocker.needsOperator {
				continue
			}
			if blocker.Age >= longRunningAge {
				longRunning = append(longRunning, blocker)
			}
			if blocker.lockKey != "" {
				lockHeld = true
			}
		}
		if len(longRunning) > 0 || !lockHeld || time.Since(start) > 2*longRunningAge {
			return longRunning, nil
		}

		if err := tracker.sleep(ctx, 500*time.Millisecond); err != nil {
			return nil, fmt.Errorf("monitor lock holders: %w", err)
		}
	}
}

// blockerTracker measures the age of locks by polling the server.
type blockerTracker struct {
	server    *Server
	firstSeen map[string]time.Time // by Blocker.lockKey
}

// poll returns the client sessions that currently block taking the server offline. The server does not report how long
// a lock has been held, so t remembers when it first saw each lock. The Age of a session that holds a lock is at least
// the time since then.
func (t *blockerTracker) poll(ctx context.Context) ([]Blocker, error) {
	now := time.Now()
	blockers, err := inSession(ctx, t.server, func(ss *session) ([]Blocker, error) {
		return ss.version.listBlockers(ctx, ss)
	})

	firstSeen := map[string]time.Time{}
	for i, blocker := range blockers {
		if key := blocker.lockKey; key != "" {
			firstSeen[key] = cmp.Or(t.firstSeen[key], now)
			blockers[i].Age = max(blocker.Age, time.Since(firstSeen[key]))
		}
	}
	t.firstSeen = firstSeen
	return blockers, err
}

// isQueryRefused reports whether err means that a running server has rejected the query that lists blocking sessions.
// If so, it also logs err.
func (t *blockerTracker) isQueryRefused(err error) bool {
	rejected := errno(err) != 0 || errors.Is(err, ErrDenied)
	if !rejected || errors.Is(err, ErrDown) {
		return false
	}
	t.server.opts.Logger.Debug("could not list blocking sessions", "error", err)
	return true
}

// sleep waits for d, and returns an error if ctx ends first.
func (t *blockerTracker) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return t.server.classify(context.Cause(ctx))
	case <-time.After(d):
		return nil
	}
}

// mysqlBlockersQuery lists the client sessions that have a table open, block writers, or hold a backup lock. It leaves
// out sessions that wait for a flush or for the global read lock, because those are blocked themselves.
//
// `remains` holds the accounts that offline_mode may leave connected: those with CONNECTION_ADMIN or SUPER, directly,
// through a role or as a proxy. The server shows neither a session's active roles nor the host part of its account, so
// accounts are matched by user name alone.
const mysqlBlockersQuery = `WITH RECURSIVE remains (name) AS (
		SELECT CAST(User AS CHAR(96)) COLLATE utf8mb4_bin FROM mysql.user WHERE Super_priv = 'Y'
		UNION SELECT USER FROM mysql.global_grants WHERE PRIV = 'CONNECTION_ADMIN'
		UNION SELECT lower_one FROM remains JOIN (SELECT FROM_USER AS upper_one, TO_USER AS lower_one FROM mysql.role_edges
			UNION SELECT Proxied_user, User FROM mysql.proxies_priv) AS edges ON upper_one = name)
	SELECT t.PROCESSLIST_ID AS id, t.PROCESSLIST_USER AS user, t.PROCESSLIST_HOST AS host, t.PROCESSLIST_TIME AS seconds,
		t.PROCESSLIST_COMMAND AS command, UPPER(REPLACE(SUBSTRING_INDEX(MAX(e.EVENT_NAME), '/', -1), '_', ' ')) AS kind,
		MAX(l.LOCK_TYPE = 'SHARED' AND l.OBJECT_TYPE <> 'TABLE') AS backup,
		MAX(l.OBJECT_TYPE = 'TABLE' AND (l.LOCK_DURATION = 'EXPLICIT' OR l.LOCK_TYPE IN ('SHARED_READ_ONLY', 'SHARED_NO_WRITE', 'SHARED_NO_READ_WRITE'))) AS locks,
		t.PROCESSLIST_USER COLLATE utf8mb4_bin IN (SELECT name FROM remains) OR t.PROCESSLIST_USER COLLATE utf8mb4_bin NOT IN (SELECT User FROM mysql.user)
			OR EXISTS (SELECT 1 FROM remains WHERE LOCATE(name, @@GLOBAL.mandatory_roles) > 0) AS stays
	FROM performance_schema.threads AS t JOIN performance_schema.metadata_locks AS l ON l.OWNER_THREAD_ID = t.THREAD_ID
	LEFT JOIN performance_schema.events_statements_current AS e ON e.THREAD_ID = t.THREAD_ID AND e.NESTING_EVENT_ID IS NULL
	WHERE l.LOCK_STATUS = 'GRANTED' AND l.OBJECT_TYPE IN ('TABLE', 'GLOBAL', 'BACKUP LOCK')
		AND (t.NAME LIKE '%one\\_connection' OR t.NAME LIKE 'thread/mysqlx/%')
		AND t.PROCESSLIST_USER <> SUBSTRING_INDEX(USER(), '@', 1)
		AND COALESCE(t.PROCESSLIST_STATE, '') NOT IN ('Waiting for table flush', 'Waiting for global read lock')
	GROUP BY t.PROCESSLIST_ID, t.PROCESSLIST_USER, t.PROCESSLIST_HOST, t.PROCESSLIST_TIME, t.PROCESSLIST_COMMAND
	ORDER BY seconds DESC`

// listBlockers returns the client sessions that hold a backup lock, have locked tables, or run a statement with a table
// open.
func (mySQL) listBlockers(ctx context.Context, ss *session) ([]Blocker, error) {
	rows, err := ss.query(ctx, "list blocking sessions", mysqlBlockersQuery)
	if err != nil {
		return nil, err
	}

	var blockers []Blocker
	for _, r := range rows {
		blocker := Blocker{
			ID:            r.unsigned("id"),
			Age:           time.Duration(r.int("seconds")) * time.Second,
			needsOperator: r.yes("stays"),
		}
		blocker.Session = fmt.Sprintf("session %d (%s@%s)", blocker.ID, r.text("user"), r.text("host"))
		idle := r.text("command") == "Sleep"

		switch {
		case r.yes("backup"):
			blocker.Activity = "a backup lock"
			blocker.lockKey = strconv.FormatUint(blocker.ID, 10)
			blocker.needsOperator = true
		case r.yes("locks"):
			blocker.Activity = "locked tables"
			blocker.lockKey = strconv.FormatUint(blocker.ID, 10)
		case idle:
			continue // an idle transaction holds metadata locks, but has no table open
		default:
			blocker.Activity = "a statement (" + cmp.Or(r.text("kind"), r.text("command")) + ")"
		}
		blockers = append(blockers, blocker)
	}
	return blockers, rows.err()
}
