package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/watchdog/gtidset"
)

// parseMariaDBGTIDs parses a set that must be MariaDB's.
func parseMariaDBGTIDs(text string) (gtidset.Set, error) {
	if gtidset.IsMySQL(text) {
		return gtidset.Set{}, fmt.Errorf("%q is not a MariaDB GTID set", text)
	}
	return gtidset.Parse(text)
}

func (mariaDB) validateGTIDSet(set string) error {
	_, err := parseMariaDBGTIDs(set)
	return err
}

// mariadbGTIDs parses a column as a MariaDB GTID set. If it is malformed, the set is empty and r.err reports that.
func (r *row) mariadbGTIDs(name string) gtidset.Set {
	set, err := parseMariaDBGTIDs(r.text(name))
	if err != nil {
		r.fail(fmt.Errorf("column %s: %w", name, err))
	}
	return set
}

// mariadbPositions selects the replicated and the logged GTIDs. The server reads them one after the other, and a
// transaction is logged before it counts as replicated. In the other order, one that commits in between would seem to
// be missing from the binary log.
const mariadbPositions = "@@GLOBAL.gtid_slave_pos AS pos, @@GLOBAL.gtid_binlog_state AS state"

// executedGTIDs returns the set of all transactions that the server has applied. That is the union of two variables.
// gtid_binlog_state covers the binary log, with the last GTID of each domain and server_id. gtid_slave_pos also covers
// transactions that were replicated without being logged.
func (mariaDB) executedGTIDs(ctx context.Context, ss *session) (string, error) {
	r, err := ss.queryRow(ctx, "read gtid_binlog_state and gtid_slave_pos", "SELECT "+mariadbPositions)
	if err != nil {
		return "", err
	}
	return r.mariadbGTIDs("state").Union(r.mariadbGTIDs("pos")).String(), r.err()
}

// computePurged returns the transactions that MariaDB cannot send to a replica: those before its oldest binary log, and
// those that it has replicated without logging them. The parameter logged is the value of gtid_binlog_state, and the
// parameter replicated is that of gtid_slave_pos.
//
// The oldest log may still list domains that DELETE_DOMAIN_ID has since removed. They are left out, because tests show
// that no replica needs them.
func (d mariaDB) computePurged(ctx context.Context, ss *session, logged, replicated gtidset.Set, hasBinlog bool) (string, error) {
	purged := replicated.Subtract(logged)
	if hasBinlog {
		beforeOldest, err := d.positionBeforeOldestLog(ctx, ss)
		if err != nil {
			return "", err
		}
		purged = beforeOldest.InDomainsOf(logged.Union(replicated)).Union(purged)
	}
	return purged.String(), nil
}

// errnoFileNotFound is the error for a binary log that is in the index, but not on disk (EE_FILENOTFOUND).
const errnoFileNotFound = 29

// positionBeforeOldestLog returns the GTID position before the oldest binary log that a replica can use. That log is
// the first in the index, unless a clean-up job has deleted files without the server's knowledge. In that case it is
// the one after the missing files, and its name is cached in Server.oldestLog.
//
// firstLogAfterGap is a last resort, because its SHOW BINARY LOGS would hang behind commits that wait for a semi-sync
// ACK.
func (mariaDB) positionBeforeOldestLog(ctx context.Context, ss *session) (gtidset.Set, error) {
	position, err := ss.positionBefore(ctx, "")
	if err == nil {
		ss.server.oldestLog.Store(nil)
	}
	if errno(err) != errnoFileNotFound {
		return position, err
	}

	if log := ss.server.oldestLog.Load(); log != nil {
		position, err = ss.positionBefore(ctx, *log)
		if errno(err) != errnoFileNotFound && !errors.Is(err, errNoPosition) {
			return position, err
		}
	}

	log, err := ss.firstLogAfterGap(ctx)
	if err != nil {
		return gtidset.Set{}, err
	}
	ss.server.oldestLog.Store(&log)
	return ss.positionBefore(ctx, log)
}

var errNoPosition = errors.New("the server returned NULL")

// positionBefore returns MariaDB's GTID position at the start of a binary log. An empty name selects the oldest log.
// That log may be purged while the server opens it, so a query that returns NULL is tried three times. After that the
// error is errNoPosition.
func (ss *session) positionBefore(ctx context.Context, log string) (gtidset.Set, error) {
	const what = "read the position before a binary log"
	for range 3 {
		r, err := ss.queryRow(ctx, what, "SELECT BINLOG_GTID_POS(?, 4) AS pos", log)
		if err != nil {
			return gtidset.Set{}, err
		}
		if !r.isNull("pos") {
			return r.mariadbGTIDs("pos"), r.err()
		}
	}
	return gtidset.Set{}, wrapError(what, errNoPosition)
}

// firstLogAfterGap returns the name of the binary log that follows the newest one that is missing on disk. If none is
// missing, it returns the oldest log. It fails if the current log is missing. SHOW BINARY LOGS lists a missing file
// with size 0.
func (ss *session) firstLogAfterGap(ctx context.Context) (string, error) {
	logs, err := ss.queryBinlog(ctx, "list binary logs", "SHOW BINARY LOGS")
	if err != nil {
		return "", err
	}

	oldest := ""
	for _, log := range slices.Backward(logs) {
		if log.unsigned("File_size") == 0 {
			break
		}
		oldest = log.text("Log_name")
	}
	if oldest == "" {
		return "", errors.New("the current binary log was deleted; run FLUSH BINARY LOGS")
	}
	return oldest, logs.err()
}

// setExecutedGTIDs deletes the binary logs, and replaces the server's executed GTIDs with the given set. It returns the
// expected new executed set, for the caller to verify.
//
// It sets both gtid_binlog_state and gtid_slave_pos. In tests with gtid_slave_pos alone, the server later refused a
// replica that was exactly at that position. A server without a binary log has only gtid_slave_pos, so it keeps only
// the last GTID of each domain.
func (mariaDB) setExecutedGTIDs(ctx context.Context, ss *session, set string) (string, error) {
	gtids, err := parseMariaDBGTIDs(set)
	if err != nil {
		return "", err
	}
	r, err := ss.queryRow(ctx, "read log_bin", "SELECT @@GLOBAL.log_bin AS log_bin")
	if err != nil {
		return "", err
	}

	if r.yes("log_bin") {
		err := ss.run(ctx, slowTimeout,
			// RESET MASTER waits for InnoDB's next flush of its redo log, which an idle server makes once a second.
			statement{what: "flush the redo log", text: "FLUSH LOCAL ENGINE LOGS"},
			statement{what: "reset binary logs", text: "RESET MASTER"},
			statement{"set gtid_binlog_state", "SET GLOBAL gtid_binlog_state = ?", []any{gtids.BinlogState()}})
		if err != nil {
			return "", err
		}
	} else {
		gtids = gtids.Position()
	}

	err = ss.exec(ctx, slowTimeout, "set gtid_slave_pos", "SET GLOBAL gtid_slave_pos = ?", gtids.Position().String())
	return gtids.String(), err
}

// resumePosition returns the gtid_slave_pos from which a server continues as a replica, given its gtid_current_pos and
// gtid_binlog_pos.
//
// gtid_current_pos ignores the binary log unless the server itself wrote the last transaction of a domain. It therefore
// lacks a domain that an operator has left out of gtid_slave_pos, and the source would send that domain from its
// beginning. In all other domains gtid_current_pos counts, because after a crash the binary log may have transactions
// that InnoDB has lost.
func resumePosition(current, logged gtidset.Set) gtidset.Set {
	position := current.MariaDB()
	for _, gtid := range logged.MariaDB() {
		if _, found := current.LastInDomain(gtid.Domain); !found {
			position = append(position, gtid)
		}
	}
	return gtidset.FromMariaDB(position)
}

// setResumePosition sets gtid_slave_pos so that replication continues after all that the server has executed. It skips
// a write that would change nothing, because that would wait for a global read lock.
func (ss *session) setResumePosition(ctx context.Context) error {
	r, err := ss.queryRow(ctx, "read the replication position",
		"SELECT @@GLOBAL.gtid_slave_pos AS replicated, @@GLOBAL.gtid_current_pos AS executed, @@GLOBAL.gtid_binlog_pos AS logged")
	if err != nil {
		return err
	}

	position := resumePosition(r.mariadbGTIDs("executed"), r.mariadbGTIDs("logged"))
	unchanged := position.Equal(r.mariadbGTIDs("replicated"))
	if err := r.err(); err != nil || unchanged {
		return err
	}
	return ss.exec(ctx, slowTimeout, "set gtid_slave_pos", "SET GLOBAL gtid_slave_pos = ?", position.String())
}
