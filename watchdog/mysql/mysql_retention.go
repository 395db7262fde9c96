package mysql

import (
	"context"
	"fmt"
)

func (mySQL) lost(ctx context.Context, ss *session) (string, error) {
	return ss.scalar(ctx, "read gtid_purged", "SELECT @@GLOBAL.gtid_purged AS answer")
}

// loggedBefore is in the second event of each log.
func (mySQL) loggedBefore(ctx context.Context, ss *session, log string) (string, error) {
	const what = "read the previous GTIDs of a binary log"
	rows, err := ss.query(ctx, what, "SHOW BINLOG EVENTS IN ? LIMIT 2", log)
	if err != nil {
		return "", err
	}
	for _, r := range rows {
		if r.text("Event_type") == "Previous_gtids" {
			return r.gtids("Info"), r.err()
		}
	}
	return "", fmt.Errorf("%s: not found in %s", what, log)
}

func (d mySQL) reaches(ctx context.Context, ss *session, set, past string) (bool, error) {
	return d.subset(ctx, ss, past, set)
}
