package mysql

import (
	"context"
	"fmt"
)

func (d mariaDB) lost(ctx context.Context, ss *session) (string, error) {
	r, err := ss.one(ctx, "read gtid_binlog_state and gtid_slave_pos",
		"SELECT @@GLOBAL.gtid_binlog_state AS state, @@GLOBAL.gtid_slave_pos AS pos, @@GLOBAL.log_bin AS log_bin")
	if err != nil {
		return "", err
	}
	logged, replicated, logs := r.set("state"), r.set("pos"), r.yes("log_bin")
	if r.err() != nil {
		return "", r.err()
	}
	return d.purged(ctx, ss, logged, replicated, logs)
}

func (mariaDB) loggedBefore(ctx context.Context, ss *session, log string) (string, error) {
	const what = "read the position before a binary log"
	r, err := ss.one(ctx, what, "SELECT BINLOG_GTID_POS(?, 4) AS pos, @@GLOBAL.gtid_binlog_state AS state", log)
	if err != nil {
		return "", err
	}
	if r.null("pos") {
		return "", fmt.Errorf("%s: the server returned NULL", what)
	}
	before, logged := r.set("pos"), r.set("state")
	for w := range before {
		if _, there := logged.until(w.domain); !there { // tidied away since: see purged
			delete(before, w)
		}
	}
	return before.String(), r.err()
}

// reaches goes by domain, as the server does: who wrote its last transaction does
// not matter to where a replica goes on.
func (mariaDB) reaches(_ context.Context, _ *session, set, past string) (bool, error) {
	has, err := parseGTIDs(set)
	if err != nil {
		return false, err
	}
	wants, err := parseGTIDs(past)
	if err != nil {
		return false, err
	}
	for w, n := range wants {
		if until, _ := has.until(w.domain); until < n {
			return false, nil
		}
	}
	return true, nil
}
