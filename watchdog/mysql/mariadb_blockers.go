package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// listBlockers returns one blocker if a backup holds a lock, and otherwise none. Other sessions do not block on
// MariaDB: going offline kills all client sessions whatever they do, and the global read lock does not wait for
// readers.
//
// The server does not show which session holds a backup lock, because performance_schema is off by default. The
// blocker therefore names up to five client sessions that might hold it.
func (mariaDB) listBlockers(ctx context.Context, ss *session) ([]Blocker, error) {
	const maxNamedSessions = 5
	rows, err := ss.query(ctx, "list sessions",
		"SELECT ID AS id, USER AS user, HOST AS host FROM information_schema.PROCESSLIST "+whereClientSessions+" ORDER BY TIME DESC")
	if err != nil || len(rows) == 0 {
		return nil, err
	}

	var sessions []string
	for _, r := range rows {
		sessions = append(sessions, fmt.Sprintf("%d (%s@%s)", r.unsigned("id"), r.text("user"), r.text("host")))
	}
	blocker := Blocker{lockKey: "backup", needsOperator: true}
	if len(sessions) == 1 {
		blocker.ID = rows[0].unsigned("id")
		blocker.Session = "session " + sessions[0]
	} else {
		blocker.Session = "one of the sessions " + strings.Join(sessions[:min(len(sessions), maxNamedSessions)], ", ")
	}
	if len(sessions) > maxNamedSessions {
		blocker.Session += ", …"
	}

	blocker.Activity, err = ss.describeBackupLock(ctx)
	if err := errors.Join(err, rows.err()); err != nil || blocker.Activity == "" {
		return nil, err
	}
	return []Blocker{blocker}, nil
}

// describeBackupLock describes the lock that a running backup holds on MariaDB, or returns "" if it finds none. It tries
// statements that such a lock would block. None changes anything or waits. The session must not be used
// afterwards.
func (ss *session) describeBackupLock(ctx context.Context) (string, error) {
	if err := ss.disableLockWaitAndBinlog(ctx); err != nil {
		return "", err
	}
	defer ss.disconnect() // also ends the backup stage

	// Other errors from the server say nothing about a lock, and are ignored.
	switch blocked, err := ss.allWritesBlocked(ctx); {
	case blocked:
		return "the global read lock", nil
	case err != nil && errno(err) == 0:
		return "", err
	}

	// Only one backup can run at a time, and its first stage also requires that no DDL is running.
	switch err := ss.exec(ctx, changeTimeout, "look for a backup", "BACKUP STAGE START"); errno(err) {
	case errnoLockWaitTimeout:
		return "a backup (BACKUP STAGE), or LOCK TABLES … WRITE", nil
	case 0:
		return "", err
	}
	return "", nil
}
