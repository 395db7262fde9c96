package mysql

import (
	"context"
	"fmt"
	"maps"

	"resilver/watchdog/state"
)

// two reads two sets and gives them to count.
func two(a, b string, count func(a, b mariaDBGTIDSet) mariaDBGTIDSet) (string, error) {
	left, err := parseGTIDs(a)
	if err != nil {
		return "", err
	}
	right, err := parseGTIDs(b)
	if err != nil {
		return "", err
	}
	return count(left, right).String(), nil
}

func (mariaDB) wholeSet(set string) error {
	_, err := parseGTIDs(set)
	return err
}

func (mariaDB) subtract(_ context.Context, _ *session, a, b string) (string, error) {
	return two(a, b, mariaDBGTIDSet.minus)
}

func (mariaDB) unite(_ context.Context, _ *session, a, b string) (string, error) {
	return two(a, b, mariaDBGTIDSet.plus)
}

func (mariaDB) subset(_ context.Context, _ *session, a, b string) (bool, error) {
	rest, err := two(a, b, mariaDBGTIDSet.minus)
	return rest == "", err
}

func (mariaDB) gone(_ context.Context, _ *session, was, now string) (string, error) {
	return two(was, now, func(a, b mariaDBGTIDSet) mariaDBGTIDSet {
		lost := a.minus(b)
		maps.DeleteFunc(lost, func(w domainServer, _ uint64) bool {
			_, there := b.until(w.domain)
			return !there && len(b) > 0
		})
		return lost
	})
}

func (mariaDB) past(_ context.Context, _ *session, position, history string) (string, error) {
	return two(position, history, mariaDBGTIDSet.past)
}

func (mariaDB) beyond(_ context.Context, _ *session, set string, id uint32, primary state.Observation) (string, error) {
	replicated, err := parseGTIDs(primary.Replicated)
	if err != nil {
		return "", err
	}
	return two(set, primary.Executed, func(a, b mariaDBGTIDSet) mariaDBGTIDSet {
		return a.beyond(id, b, replicated).untidied(id, primary.ServerID, b)
	})
}

// set is the column as a set of MariaDB's, empty where it is none.
func (r *row) set(name string) mariaDBGTIDSet {
	g, err := parseGTIDs(r.text(name))
	if err != nil {
		r.fail(fmt.Errorf("column %s: %w", name, err))
	}
	return g
}

// executed: both variables hold a part of it.
func (mariaDB) executed(ctx context.Context, ss *session) (string, error) {
	r, err := ss.one(ctx, "read gtid_binlog_state and gtid_slave_pos",
		"SELECT @@GLOBAL.gtid_binlog_state AS state, @@GLOBAL.gtid_slave_pos AS pos")
	if err != nil {
		return "", err
	}
	return r.set("state").plus(r.set("pos")).String(), r.err()
}

// purged is the position at the head of the oldest binary log, and what was
// replicated and never logged here. The oldest log may still begin with domains
// that were tidied away since (DELETE_DOMAIN_ID); no replica needs them (tried).
func (d mariaDB) purged(ctx context.Context, ss *session, logged, replicated mariaDBGTIDSet, logs bool) (string, error) {
	purged := replicated.minus(logged)
	if logs {
		head, err := d.head(ctx, ss)
		if err != nil {
			return "", err
		}
		maps.DeleteFunc(head, func(w domainServer, _ uint64) bool {
			_, here := logged.until(w.domain)
			_, came := replicated.until(w.domain)
			return !here && !came
		})
		purged = head.plus(purged)
	}
	return purged.String(), nil
}

// head is the position before the oldest binary log, which BINLOG_GTID_POS selects for an empty name.
// SHOW BINARY LOGS would hang behind commits that wait for a semi-sync ACK. The query is repeated
// because the log may be purged while the server opens it.
func (mariaDB) head(ctx context.Context, ss *session) (mariaDBGTIDSet, error) {
	const what = "read the position before the first binary log"
	for range 3 {
		r, err := ss.one(ctx, what, "SELECT BINLOG_GTID_POS('', 4) AS pos")
		if err != nil {
			return nil, err
		}
		if !r.null("pos") {
			return r.set("pos"), r.err()
		}
	}
	return nil, fmt.Errorf("%s: the server returned NULL", what)
}

// setExecuted sets both halves of the set. With gtid_slave_pos alone a replica
// below this server, exactly at the position, is refused later (tried). A
// server without a binary log has no other half: there it is the position.
func (mariaDB) setExecuted(ctx context.Context, ss *session, set string) (string, error) {
	g, err := parseGTIDs(set)
	if err != nil {
		return "", err
	}
	r, err := ss.one(ctx, "read log_bin", "SELECT @@GLOBAL.log_bin AS log_bin")
	if err != nil {
		return "", err
	}
	if r.yes("log_bin") {
		if err := ss.run(ctx, slowLimit, statement{what: "reset binary logs", text: "RESET MASTER"},
			statement{"set gtid_binlog_state", "SET GLOBAL gtid_binlog_state = ?", []any{g.state()}}); err != nil {
			return "", err
		}
	} else {
		g = g.position()
	}
	return g.String(), ss.run(ctx, slowLimit, statement{"set gtid_slave_pos", "SET GLOBAL gtid_slave_pos = ?", []any{g.position().String()}})
}
