package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// listBlockers are backups alone: closing ends the sessions of clients, whatever
// they do, and the global read lock does not wait for readers here. No table of
// the server names the locks of backups, as performance_schema is off by default;
// but what a backup keeps others from shows that there is one. Both attempts
// change nothing, and wait for nothing.
func (mariaDB) listBlockers(ctx context.Context, ss *session) ([]Blocker, error) {
	rows, err := ss.query(ctx, "list sessions", "SELECT ID AS id, USER AS user, HOST AS host FROM information_schema.PROCESSLIST "+whereClientSessions+" ORDER BY TIME DESC")
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	var h Blocker
	var names []string
	for _, r := range rows {
		h.ID = r.unsigned("id")
		names = append(names, fmt.Sprintf("%d (%s@%s)", h.ID, r.text("user"), r.text("host")))
	}
	h.Session = "session " + names[0]
	if len(names) > 1 {
		h.ID, h.Session = 0, "one of the sessions "+strings.Join(names[:min(len(names), 5)], ", ")
	}
	if len(names) > 5 {
		h.Session += ", …"
	}
	h.Activity, err = ss.describeBackupLock(ctx)
	h.lockKey, h.needsOperator = "backup", true
	if err = errors.Join(err, rows.err()); err != nil || h.Activity == "" {
		return nil, err
	}
	return []Blocker{h}, nil
}

// describeBackupLock is the lock that a backup holds, as far as it can be told.
func (ss *session) describeBackupLock(ctx context.Context) (string, error) {
	if err := ss.failOnLockWait(ctx); err != nil {
		return "", err
	}
	defer ss.disconnect() // which ends the stage, too
	for _, try := range []struct{ text, held string }{
		// No row is touched, but FLUSH TABLES WITH READ LOCK refuses the attempt.
		{"UPDATE mysql.event SET status = status WHERE FALSE", "the global read lock"},
		// A second backup is refused, and its first step wants no DDL under way.
		{"BACKUP STAGE START", "a backup (BACKUP STAGE), or LOCK TABLES … WRITE"},
	} {
		err := ss.exec(ctx, changeTimeout, "look for a backup", try.text)
		if errno(err) == errLockWaitTimeout {
			return try.held, nil
		}
		if err != nil && errno(err) == 0 { // what the server refuses for another reason tells nothing
			return "", err
		}
	}
	return "", nil
}
