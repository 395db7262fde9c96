package mysql

import (
	"context"
	"slices"
	"strings"
)

// processInfo is one row of the server's process list.
type processInfo struct {
	id      uint64
	user    string
	host    string // host:port
	command string
	state   string
	query   string
	seconds int // in this state
}

// processList lists all sessions. It must work while the disk is full or hangs, so it avoids
// information_schema.PROCESSLIST, which needs a temporary table on disk.
func (ss *session) processList(ctx context.Context) ([]processInfo, error) {
	rows, err := ss.query(ctx, "list sessions", "SHOW PROCESSLIST")
	if err != nil {
		return nil, err
	}

	list := make([]processInfo, len(rows))
	for i, r := range rows {
		list[i] = processInfo{
			id:      r.unsigned("Id"),
			user:    r.text("User"),
			host:    r.text("Host"),
			command: r.text("Command"),
			state:   r.text("State"),
			query:   r.text("Info"),
		}
		if !r.isNull("Time") {
			list[i].seconds = r.int("Time")
		}
	}
	return list, rows.err()
}

// isClient reports whether a row of the process list belongs to a client, rather than to resilver, replication or the
// server itself. It is the equivalent of the SQL condition whereClientSessions.
func (ss *session) isClient(p processInfo) bool {
	return !slices.Contains([]string{ss.server.opts.User, "system user", "event_scheduler", "unauthenticated user"}, p.user) &&
		!slices.Contains([]string{"Binlog Dump", "Binlog Dump GTID", "Daemon"}, p.command)
}

// waitsForLock reports whether the session's statement waits for a lock.
func (p processInfo) waitsForLock() bool {
	return p.command == "Query" && p.isBlocked()
}

// isBlocked reports whether the session is in a "Waiting for" state, as it is while a lock blocks it. Unlike
// waitsForLock, it also covers prepared statements and scheduled events.
func (p processInfo) isBlocked() bool { return strings.HasPrefix(p.state, "Waiting for ") }

// disconnected reports whether the session was killed and has lost its connection.
func (p processInfo) disconnected() bool { return p.command == "Killed" }
