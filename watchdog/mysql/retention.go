package mysql

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strconv"
	"time"

	"resilver/watchdog/gtidset"
)

// BinlogPurgeTime says when this server will purge the binary log in which a replica
// with that executed set must go on reading, and for how long it keeps a log. The
// zero time: no log that the replica needs is ever purged by itself, or not yet,
// since the newest one never is. The beginning of 1970: it is gone already.
//
// The time is the earliest: a server purges when it begins a new log, and keeps
// what a connected replica reads.
func (s *Server) BinlogPurgeTime(ctx context.Context, executed string) (until time.Time, kept time.Duration, err error) {
	err = s.withSession(ctx, func(ss *session) error {
		until, kept, err = ss.binlogPurgeTime(ctx, stripWhitespace(executed))
		return wrapError("determine binary log retention", err)
	})
	return until, kept, err
}

func (ss *session) binlogPurgeTime(ctx context.Context, executed string) (until time.Time, kept time.Duration, err error) {
	if err := ss.version.validateGTIDSet(executed); err != nil {
		return until, 0, err
	}
	gone, err := ss.version.purgedGTIDs(ctx, ss)
	if err != nil {
		return until, 0, err
	}
	rule, err := ss.readPurgePolicy(ctx)
	if err != nil {
		return until, 0, err
	}
	if has, err := ss.version.hasReached(executed, gone); err != nil || !has {
		return time.Unix(0, 0), rule.maxAge, err
	}
	if !rule.isEnabled() {
		return until, 0, nil
	}
	logs, err := ss.queryBinlog(ctx, "list binary logs", "SHOW BINARY LOGS")
	if err != nil {
		return until, 0, err
	}
	needed, err := ss.firstNeededLog(ctx, logs, executed)
	if err != nil || needed >= len(logs)-1 {
		return until, 0, err
	}
	return rule.purgeTime(logs, needed, time.Now())
}

// firstNeededLog is the place of the log that holds the first transaction that is not
// in executed: the last one before which there is none.
func (ss *session) firstNeededLog(ctx context.Context, logs resultSet, executed string) (int, error) {
	var failed error
	next := sort.Search(len(logs)-1, func(i int) bool {
		if failed != nil {
			return true
		}
		before, err := ss.version.gtidsBeforeLog(ctx, ss, logs[i+1].text("Log_name"))
		has := false
		if err == nil {
			has, err = ss.version.hasReached(executed, before)
		}
		failed = err
		return !has
	})
	return next, failed
}

// purgePolicy are a server's rules for removing logs by itself; zero: no such rule.
type purgePolicy struct {
	basename string        // path of all logs, without their numbers
	maxAge   time.Duration // since a log was last written to
	maxBytes uint64        // of all logs together
}

func (p purgePolicy) isEnabled() bool { return p.maxAge > 0 || p.maxBytes > 0 }

// readPurgePolicy asks for variables of which no version has all. (MySQL reference 9.7;
// MariaDB 10.11 and 11.8 by their --help: there days are the same rule as seconds.)
func (ss *session) readPurgePolicy(ctx context.Context) (purgePolicy, error) {
	rows, err := ss.query(ctx, "read the binary log retention settings", `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin_basename',
		'binlog_expire_logs_seconds', 'expire_logs_days', 'binlog_expire_logs_auto_purge', 'max_binlog_total_size',
		'binlog_space_limit', 'slave_connections_needed_for_purge')`)
	if err != nil {
		return purgePolicy{}, err
	}
	is := map[string]string{}
	for _, r := range rows {
		is[r.text("Variable_name")] = r.text("Value")
	}
	p := purgePolicy{basename: is["log_bin_basename"]}
	if auto, there := is["binlog_expire_logs_auto_purge"]; there && !isYes(auto) {
		return p, rows.err()
	}
	if wants, _ := strconv.Atoi(is["slave_connections_needed_for_purge"]); wants > 0 {
		attached, err := ss.query(ctx, "read attached replicas", "SHOW SLAVE HOSTS")
		if err != nil || len(attached) < wants {
			return p, err
		}
	}
	seconds, _ := strconv.ParseFloat(is["binlog_expire_logs_seconds"], 64)
	if days, _ := strconv.ParseFloat(is["expire_logs_days"], 64); seconds == 0 { // rounded, where both are one rule
		seconds = days * 24 * 60 * 60
	}
	p.maxAge = time.Duration(seconds * float64(time.Second))
	for _, name := range []string{"max_binlog_total_size", "binlog_space_limit"} {
		if n, _ := strconv.ParseUint(is[name], 10, 64); n > 0 {
			p.maxBytes = n
		}
	}
	return p, rows.err()
}

// purgeTime says when the log at that place, which is not the newest, is removed.
func (p purgePolicy) purgeTime(logs resultSet, place int, now time.Time) (until time.Time, kept time.Duration, err error) {
	written := func(place int) (time.Time, error) {
		info, err := os.Stat(filepath.Join(filepath.Dir(p.basename), filepath.Base(logs[place].text("Log_name"))))
		if err != nil {
			return time.Time{}, fmt.Errorf("inspect a binary log: %w", err)
		}
		return info.ModTime(), nil
	}
	if p.maxAge > 0 {
		at, err := written(place)
		if err != nil {
			return until, 0, err
		}
		until, kept = at.Add(p.maxAge), p.maxAge
	}
	if p.maxBytes > 0 {
		began, err := written(0)
		if err != nil {
			return until, 0, err
		}
		since, from := uint64(0), uint64(0) // written since the oldest log was closed, and from the needed one on
		for i, r := range logs {
			size := r.unsigned("File_size")
			if i > 0 {
				since += size
			}
			if i >= place {
				from += size
			}
		}
		if full, all, ok := timeToFill(p.maxBytes, from, since, now.Sub(began)); ok && (until.IsZero() || now.Add(full).Before(until)) {
			until, kept = now.Add(full), all
		}
	}
	return until, kept, logs.err()
}

// timeToFill says how long it takes until logs of that size reach the limit, and how
// long empty ones would, where so much was written in the time given.
func timeToFill(limit, size, written uint64, in time.Duration) (full, all time.Duration, known bool) {
	if written == 0 || in <= 0 {
		return 0, 0, false
	}
	const longest = 100 * 365 * 24 * time.Hour // which a Duration can hold
	takes := func(bytes float64) time.Duration {
		return time.Duration(min(bytes/float64(written)*float64(in), float64(longest)))
	}
	return takes(max(float64(limit)-float64(size), 0)), takes(float64(limit)), true
}

func (d mariaDB) purgedGTIDs(ctx context.Context, ss *session) (string, error) {
	r, err := ss.queryRow(ctx, "read gtid_binlog_state and gtid_slave_pos",
		"SELECT @@GLOBAL.gtid_binlog_state AS state, @@GLOBAL.gtid_slave_pos AS pos, @@GLOBAL.log_bin AS log_bin")
	if err != nil {
		return "", err
	}
	logged, replicated, logs := r.mariadbGTIDs("state"), r.mariadbGTIDs("pos"), r.yes("log_bin")
	if r.err() != nil {
		return "", r.err()
	}
	return d.computePurged(ctx, ss, logged, replicated, logs)
}

func (mariaDB) gtidsBeforeLog(ctx context.Context, ss *session, log string) (string, error) {
	const what = "read the position before a binary log"
	r, err := ss.queryRow(ctx, what, "SELECT BINLOG_GTID_POS(?, 4) AS pos, @@GLOBAL.gtid_binlog_state AS state", log)
	if err != nil {
		return "", err
	}
	if r.isNull("pos") {
		return "", fmt.Errorf("%s: the server returned NULL", what)
	}
	before, logged := r.mariadbGTIDs("pos"), r.mariadbGTIDs("state")
	return before.InDomainsOf(logged).String(), r.err() // a domain may have been deleted since: see purged
}

// hasReached goes by domain, as the server does: who wrote its last transaction does
// not matter to where a replica goes on.
func (mariaDB) hasReached(set, past string) (bool, error) {
	has, err := parseMariaDBGTIDs(set)
	if err != nil {
		return false, err
	}
	wants, err := parseMariaDBGTIDs(past)
	if err != nil {
		return false, err
	}
	for _, gtid := range wants.MariaDB() {
		if until, _ := has.LastInDomain(gtid.Domain); until < gtid.Sequence {
			return false, nil
		}
	}
	return true, nil
}

func (mySQL) purgedGTIDs(ctx context.Context, ss *session) (string, error) {
	return ss.queryScalar(ctx, "read gtid_purged", "SELECT @@GLOBAL.gtid_purged AS answer")
}

// gtidsBeforeLog is in the second event of each log.
func (mySQL) gtidsBeforeLog(ctx context.Context, ss *session, log string) (string, error) {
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

func (mySQL) hasReached(set, past string) (bool, error) {
	return gtidset.Subset(past, set)
}
