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

// BinlogPurgeTime returns when this server will purge the binary log that a replica must read next. executed is that
// replica's GTID set. retention is how long the server keeps a log. purgeAt is the earliest possible time: a server
// purges only when it starts a new log, and keeps a log that a connected replica is reading.
//
// purgeAt is zero if logs are not purged automatically, or if the replica needs only the newest log, which is never
// purged. It is the Unix epoch if the log has already been purged.
func (s *Server) BinlogPurgeTime(ctx context.Context, executed string) (purgeAt time.Time, retention time.Duration, err error) {
	err = s.withSession(ctx, func(ss *session) error {
		purgeAt, retention, err = ss.binlogPurgeTime(ctx, stripWhitespace(executed))
		return wrapError("determine binary log retention", err)
	})
	return purgeAt, retention, err
}

// binlogPurgeTime returns when the server will purge the binary log that a replica must read next. The parameter
// executed holds that replica's GTID set. The result retention says how long the server keeps a log. purgeAt is zero if
// no purge is expected, and is the Unix epoch if the log has already been purged.
func (ss *session) binlogPurgeTime(ctx context.Context, executed string) (purgeAt time.Time, retention time.Duration, err error) {
	if err := ss.version.validateGTIDSet(executed); err != nil {
		return time.Time{}, 0, err
	}
	purged, err := ss.version.purgedGTIDs(ctx, ss)
	if err != nil {
		return time.Time{}, 0, err
	}
	policy, err := ss.readPurgePolicy(ctx)
	if err != nil {
		return time.Time{}, 0, err
	}

	if hasAllPurged, err := ss.version.hasReached(executed, purged); err != nil || !hasAllPurged {
		return time.Unix(0, 0), policy.maxAge, err
	}
	if !policy.isEnabled() {
		return time.Time{}, 0, nil
	}

	logs, err := ss.queryBinlog(ctx, "list binary logs", "SHOW BINARY LOGS")
	if err != nil {
		return time.Time{}, 0, err
	}
	needed, err := ss.firstNeededLog(ctx, logs, executed)
	if err != nil || needed >= len(logs)-1 {
		return time.Time{}, 0, err
	}
	return policy.purgeTime(logs, needed, time.Now())
}

// firstNeededLog returns the index of the oldest binary log that a replica still needs. The parameter logs holds the
// rows of SHOW BINARY LOGS, and the parameter executed holds the replica's GTID set. A log is no longer needed once the
// replica has every transaction that precedes the next log.
func (ss *session) firstNeededLog(ctx context.Context, logs resultSet, executed string) (int, error) {
	var searchErr error
	index := sort.Search(len(logs)-1, func(i int) bool {
		if searchErr != nil {
			return true
		}

		beforeNextLog, err := ss.version.gtidsBeforeLog(ctx, ss, logs[i+1].text("Log_name"))
		if err != nil {
			searchErr = err
			return true
		}
		reachedNextLog, err := ss.version.hasReached(executed, beforeNextLog)
		searchErr = err
		return !reachedNextLog
	})
	return index, searchErr
}

// purgePolicy holds a server's limits for purging binary logs automatically. Zero means no limit.
type purgePolicy struct {
	basename string        // the path of the logs, without their numbers
	maxAge   time.Duration // since a log was last written to
	maxBytes uint64        // of all logs together
}

// isEnabled reports whether the server purges binary logs automatically, by age or by total size.
func (p purgePolicy) isEnabled() bool { return p.maxAge > 0 || p.maxBytes > 0 }

// readPurgePolicy reads the variables that decide when the server purges binary logs. No server version has all of
// them. Their meanings are taken from the MySQL 9.7 manual, and from the --help output of MariaDB 10.11 and 11.8.
func (ss *session) readPurgePolicy(ctx context.Context) (purgePolicy, error) {
	rows, err := ss.query(ctx, "read the binary log retention settings", `SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin_basename',
		'binlog_expire_logs_seconds', 'expire_logs_days', 'binlog_expire_logs_auto_purge', 'max_binlog_total_size',
		'binlog_space_limit', 'slave_connections_needed_for_purge')`)
	if err != nil {
		return purgePolicy{}, err
	}
	variables := map[string]string{}
	for _, r := range rows {
		variables[r.text("Variable_name")] = r.text("Value")
	}

	// These two settings can suspend purging altogether.
	policy := purgePolicy{basename: variables["log_bin_basename"]}
	if autoPurge, exists := variables["binlog_expire_logs_auto_purge"]; exists && !isYes(autoPurge) {
		return policy, rows.err()
	}
	if neededReplicas, _ := strconv.Atoi(variables["slave_connections_needed_for_purge"]); neededReplicas > 0 {
		attached, err := ss.query(ctx, "read attached replicas", "SHOW SLAVE HOSTS")
		if err != nil || len(attached) < neededReplicas {
			return policy, err
		}
	}

	// On MariaDB both variables show the same setting, and the days are rounded. So the seconds take precedence.
	seconds, _ := strconv.ParseFloat(variables["binlog_expire_logs_seconds"], 64)
	if seconds == 0 {
		days, _ := strconv.ParseFloat(variables["expire_logs_days"], 64)
		seconds = days * 24 * 60 * 60
	}
	policy.maxAge = time.Duration(seconds * float64(time.Second))

	for _, name := range []string{"max_binlog_total_size", "binlog_space_limit"} {
		if limit, _ := strconv.ParseUint(variables[name], 10, 64); limit > 0 {
			policy.maxBytes = limit
		}
	}
	return policy, rows.err()
}

// purgeTime returns when the server will purge the binary log logs[index], and how long it retains a log. The parameter
// logs holds the rows of SHOW BINARY LOGS, and index must not select the newest log. If both the age and the total size
// of the logs are limited, the limit that is reached first applies.
func (p purgePolicy) purgeTime(logs resultSet, index int, now time.Time) (purgeAt time.Time, retention time.Duration, err error) {
	if p.maxAge > 0 {
		closedAt, err := p.lastWriteTime(logs[index])
		if err != nil {
			return purgeAt, 0, err
		}
		purgeAt = closedAt.Add(p.maxAge)
		retention = p.maxAge
	}

	if p.maxBytes > 0 {
		oldestClosedAt, err := p.lastWriteTime(logs[0])
		if err != nil {
			return purgeAt, 0, err
		}

		var writtenBytes uint64 // since the oldest log was closed
		var neededBytes uint64  // in the log at index and all later ones
		for i, log := range logs {
			size := log.unsigned("File_size")
			if i > 0 {
				writtenBytes += size
			}
			if i >= index {
				neededBytes += size
			}
		}

		remaining, fromEmpty, known := timeToFill(p.maxBytes, neededBytes, writtenBytes, now.Sub(oldestClosedAt))
		fullAt := now.Add(remaining)
		if known && (purgeAt.IsZero() || fullAt.Before(purgeAt)) {
			purgeAt = fullAt
			retention = fromEmpty
		}
	}
	return purgeAt, retention, logs.err()
}

// lastWriteTime returns the modification time of the file in a row of SHOW BINARY LOGS.
func (p purgePolicy) lastWriteTime(log *row) (time.Time, error) {
	info, err := os.Stat(filepath.Join(filepath.Dir(p.basename), filepath.Base(log.text("Log_name"))))
	if err != nil {
		return time.Time{}, fmt.Errorf("inspect a binary log: %w", err)
	}
	return info.ModTime(), nil
}

// timeToFill estimates how long the binary logs take to grow to limitBytes. remaining counts from currentBytes, and
// fromEmpty from zero. The assumed growth rate is writtenBytes per period. known is false unless both of those are
// positive.
func timeToFill(limitBytes, currentBytes, writtenBytes uint64, period time.Duration) (remaining, fromEmpty time.Duration, known bool) {
	if writtenBytes == 0 || period <= 0 {
		return 0, 0, false
	}

	const longest = 100 * 365 * 24 * time.Hour // keeps the result within the range of a Duration
	timeToWrite := func(bytes float64) time.Duration {
		return time.Duration(min(bytes/float64(writtenBytes)*float64(period), float64(longest)))
	}
	return timeToWrite(max(float64(limitBytes)-float64(currentBytes), 0)), timeToWrite(float64(limitBytes)), true
}

// purgedGTIDs returns the transactions that are in none of the server's binary logs, and so cannot be sent to a
// replica.
func (d mariaDB) purgedGTIDs(ctx context.Context, ss *session) (string, error) {
	r, err := ss.queryRow(ctx, "read gtid_binlog_state and gtid_slave_pos", "SELECT "+mariadbPositions+", @@GLOBAL.log_bin AS log_bin")
	if err != nil {
		return "", err
	}

	logged := r.mariadbGTIDs("state")
	replicated := r.mariadbGTIDs("pos")
	hasBinlog := r.yes("log_bin")
	if r.err() != nil {
		return "", r.err()
	}
	return d.computePurged(ctx, ss, logged, replicated, hasBinlog)
}

// gtidsBeforeLog returns the GTID position at the start of a binary log. It leaves out the domains that have been
// deleted since then, because no replica needs them.
func (mariaDB) gtidsBeforeLog(ctx context.Context, ss *session, log string) (string, error) {
	const what = "read the position before a binary log"
	r, err := ss.queryRow(ctx, what, "SELECT BINLOG_GTID_POS(?, 4) AS pos, @@GLOBAL.gtid_binlog_state AS state", log)
	if err != nil {
		return "", err
	}
	if r.isNull("pos") {
		return "", fmt.Errorf("%s: the server returned NULL", what)
	}

	before := r.mariadbGTIDs("pos")
	logged := r.mariadbGTIDs("state")
	return before.InDomainsOf(logged).String(), r.err()
}

// hasReached reports whether a replica with the GTIDs in executedSet needs none of the transactions in requiredSet. It
// compares sequence numbers by domain, as the server does. The server id of a domain's last transaction does not affect
// where a replica continues.
func (mariaDB) hasReached(executedSet, requiredSet string) (bool, error) {
	executed, err := parseMariaDBGTIDs(executedSet)
	if err != nil {
		return false, err
	}
	required, err := parseMariaDBGTIDs(requiredSet)
	if err != nil {
		return false, err
	}

	for _, gtid := range required.MariaDB() {
		if last, _ := executed.LastInDomain(gtid.Domain); last < gtid.Sequence {
			return false, nil
		}
	}
	return true, nil
}

func (mySQL) purgedGTIDs(ctx context.Context, ss *session) (string, error) {
	return ss.queryScalar(ctx, "read gtid_purged", "SELECT @@GLOBAL.gtid_purged AS answer")
}

// gtidsBeforeLog returns the GTIDs that precede a binary log. It reads them from the Previous_gtids event, which is the
// second event of each log.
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

// hasReached reports whether executedSet, a replica's GTID set, contains every transaction in requiredSet.
func (mySQL) hasReached(executedSet, requiredSet string) (bool, error) {
	return gtidset.Subset(requiredSet, executedSet)
}
