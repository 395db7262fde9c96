package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"
)

// longRunningAge is the age from which a statement or a lock is not waited for.
const longRunningAge = 5 * time.Second

// Blocker is a session that would keep the server from being closed, or whose
// backup would be cut off with the server.
type Blocker struct {
	ID       uint64        // 0: it is one of several, which Session names
	Session  string        // its number and account, for people
	Activity string        `json:"Doing"` // the kind of statement or lock, and nothing of its text
	Age      time.Duration // of a lock: at least

	lockKey       string // by which a lock is known again; empty: it only runs a statement
	needsOperator bool   // closing does not end it, or it is a backup
}

func (h Blocker) String() string {
	more := ""
	if h.lockKey != "" {
		more = " or more"
	}
	return fmt.Sprintf("%s: %s, for %s%s", h.Session, h.Activity, h.Age.Round(time.Second), more)
}

// Blockers are the sessions that have been in the way of TakeOffline for
// longer than a few seconds. Where something holds a lock, whose age no server
// tells, it is watched for as long. This account, replication and the event
// scheduler are never among them. What this server does not show, or not to
// this account, is left out: that would last.
func (s *Server) Blockers(ctx context.Context) ([]Blocker, error) {
	w := blockerTracker{server: s}
	for began := time.Now(); ; {
		list, err := w.poll(ctx)
		if w.isQueryRefused(err) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		var out []Blocker
		held := false
		for _, h := range list {
			if h.needsOperator && h.Age >= longRunningAge {
				out = append(out, h)
			}
			held = held || h.needsOperator && h.lockKey != ""
		}
		if len(out) > 0 || !held || time.Since(began) > 2*longRunningAge {
			return out, nil
		}
		if err := w.sleep(ctx, 500*time.Millisecond); err != nil {
			return nil, fmt.Errorf("monitor lock holders: %w", err)
		}
	}
}

// blockerTracker is one look after the other.
type blockerTracker struct {
	server    *Server
	firstSeen map[string]time.Time // locks, by when they were first seen
}

// poll lists all that is in the way, with a session of its own.
func (w *blockerTracker) poll(ctx context.Context) ([]Blocker, error) {
	now := time.Now()
	list, err := inSession(ctx, w.server, func(ss *session) ([]Blocker, error) { return ss.version.listBlockers(ctx, ss) })
	seen := map[string]time.Time{}
	for i, h := range list {
		if h.lockKey != "" {
			seen[h.lockKey] = cmp.Or(w.firstSeen[h.lockKey], now)
			list[i].Age = max(h.Age, time.Since(seen[h.lockKey]))
		}
	}
	w.firstSeen = seen
	return list, err
}

// isQueryRefused says that the server refused the question itself.
func (w *blockerTracker) isQueryRefused(err error) bool {
	if errno(err) == 0 && !errors.Is(err, ErrDenied) || errors.Is(err, ErrDown) {
		return false
	}
	w.server.o.Logger.Debug("could not list blocking sessions", "error", err)
	return true
}

func (w *blockerTracker) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return w.server.classify(context.Cause(ctx))
	case <-time.After(d):
		return nil
	}
}

// mysqlBlockersQuery are all sessions of clients that have a table open, keep
// writers out, or hold a lock for backups. One that waits for a flush, or for
// the global read lock, is a victim. `remains` are the accounts that offline_mode
// may leave alone: those with CONNECTION_ADMIN or SUPER, also by a role or as a
// proxy. Which roles a session has taken, and of which host its account is, cannot
// be told, so that accounts go by their names.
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

func (mySQL) listBlockers(ctx context.Context, ss *session) ([]Blocker, error) {
	rows, err := ss.query(ctx, "list blocking sessions", mysqlBlockersQuery)
	if err != nil {
		return nil, err
	}
	var out []Blocker
	for _, r := range rows {
		h := Blocker{ID: r.unsigned("id"), Age: time.Duration(r.int("seconds")) * time.Second, needsOperator: r.yes("stays")}
		h.Session = fmt.Sprintf("session %d (%s@%s)", h.ID, r.text("user"), r.text("host"))
		sleeps := r.text("command") == "Sleep"
		switch {
		case r.yes("backup"):
			h.Activity, h.lockKey, h.needsOperator = "a backup lock", strconv.FormatUint(h.ID, 10), true
		case r.yes("locks"):
			h.Activity, h.lockKey = "locked tables", strconv.FormatUint(h.ID, 10)
		case sleeps: // in a transaction: its tables are not open
			continue
		default:
			h.Activity = "a statement (" + cmp.Or(r.text("kind"), r.text("command")) + ")"
		}
		out = append(out, h)
	}
	return out, rows.err()
}
