package mysql

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"resilver/watchdog/model"
)

// snapshotRetryTimeout is how long snapshot keeps trying to take a snapshot whose GTID set is known.
const snapshotRetryTimeout = 4 * time.Second

// errBusy means that the GTID set of a snapshot could not be determined.
var errBusy = errors.New("transactions commit too fast to determine the snapshot's GTID set")

// snapshot begins a read-only transaction with a consistent snapshot, and returns the executed GTID set that the
// snapshot sees. If concurrent commits keep that set from being determined (errBusy), it retries for up to
// snapshotRetryTimeout.
func (ss *session) snapshot(ctx context.Context) (string, error) {
	deadline := time.Now().Add(snapshotRetryTimeout)
	for {
		set, err := ss.version.snapshot(ctx, ss)
		if !errors.Is(err, errBusy) || time.Now().After(deadline) {
			return set, wrapError("take a snapshot", err)
		}
		if err := ss.exec(ctx, changeTimeout, "end a snapshot", "ROLLBACK"); err != nil {
			return "", err
		}
	}
}

// beginSnapshot starts a transaction that sees exactly what is committed now, regardless of the server's isolation
// level.
func (ss *session) beginSnapshot(ctx context.Context) error {
	return ss.run(ctx, changeTimeout,
		statement{what: "set the isolation level", text: "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"},
		statement{what: "begin a snapshot", text: "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"})
}

// snapshot begins a consistent snapshot, and returns the GTID set that it sees. MySQL does not report that set, so
// gtid_executed is read before and after the snapshot begins. If the two values differ, the error is errBusy. Even if
// they are equal, the snapshot may see a commit whose GTID MySQL has not yet added to gtid_executed.
func (d mySQL) snapshot(ctx context.Context, ss *session) (string, error) {
	before, err := d.executedGTIDs(ctx, ss)
	if err != nil {
		return "", err
	}
	if err := ss.beginSnapshot(ctx); err != nil {
		return "", err
	}
	after, err := d.executedGTIDs(ctx, ss)
	if err == nil && before != after {
		err = errBusy
	}
	return after, err
}

// snapshot begins a snapshot and returns the GTID position that it sees. It converts the binary log position that
// MariaDB records for the snapshot (Binlog_snapshot_file and Binlog_snapshot_position) to GTIDs. That position is
// consistent with the snapshot. gtid_binlog_pos cannot be used instead: it disagreed with the snapshot in 1211 of 1471
// trials on MariaDB 10.11.
func (mariaDB) snapshot(ctx context.Context, ss *session) (string, error) {
	if err := ss.beginSnapshot(ctx); err != nil {
		return "", err
	}

	const what = "read the binary log position of a snapshot"
	rows, err := ss.query(ctx, what, "SHOW STATUS LIKE 'Binlog_snapshot_%'")
	if err != nil {
		return "", err
	}
	status := map[string]string{}
	for _, r := range rows {
		status[r.text("Variable_name")] = r.text("Value")
	}
	file := status["Binlog_snapshot_file"]
	offset := status["Binlog_snapshot_position"]
	offsetBytes, err := strconv.ParseInt(offset, 10, 64)
	if err != nil || file == "" {
		return "", errors.New("the snapshot has no binary log position: log_bin must be on")
	}

	// BINLOG_GTID_POS reads the whole log up to the offset, so try the cheaper way first.
	if set, err := ss.gtidsIfLogEndsAt(ctx, file, offset); err != nil || set != "" {
		return set, err
	}

	r, err := ss.queryBinlogGTIDPos(ctx, what, file, offsetBytes)
	if err != nil {
		return "", err
	}
	if r.isNull("answer") {
		return "", fmt.Errorf("%w; it also cannot be read from %s, which may have an event larger than max_allowed_packet", errBusy, file)
	}
	return r.gtids("answer"), r.err()
}

// binlogScanTimeout bounds BINLOG_GTID_POS, which reads the binary log from its beginning. On a large log that takes
// much longer than an ordinary query may.
const binlogScanTimeout = 10 * time.Second

// queryBinlogGTIDPos asks MariaDB for the GTID position at an offset of a binary log. The row's column "answer" is NULL
// if the server cannot read the log up to there.
func (ss *session) queryBinlogGTIDPos(ctx context.Context, what, file string, offset int64) (*row, error) {
	rows, err := ss.queryWithin(ctx, binlogScanTimeout, what, "SELECT BINLOG_GTID_POS(?, ?) AS answer", file, offset)
	if err != nil {
		return nil, err
	}
	return rows.only(what)
}

// positionCoveringSnapshot returns a GTID position that includes every transaction visible to the session. On MySQL
// that is gtid_executed.
func (d mySQL) positionCoveringSnapshot(ctx context.Context, ss *session) (string, error) {
	return d.executedGTIDs(ctx, ss)
}

// positionCoveringSnapshot returns a GTID position that includes every transaction that the session can see. That is
// gtid_binlog_pos, because a transaction is in the binary log before any session can see it. For a replica without a
// binary log, it is gtid_slave_pos.
func (mariaDB) positionCoveringSnapshot(ctx context.Context, ss *session) (string, error) {
	return ss.queryScalar(ctx, "read gtid_binlog_pos", "SELECT IF(@@GLOBAL.gtid_binlog_pos = '', @@GLOBAL.gtid_slave_pos, @@GLOBAL.gtid_binlog_pos) AS answer")
}

// gtidsIfLogEndsAt returns MariaDB's gtid_binlog_pos if the binary log still ends at this file and offset. Otherwise it
// returns "".
func (ss *session) gtidsIfLogEndsAt(ctx context.Context, file, offset string) (string, error) {
	logEndsThere := func() (bool, error) {
		rows, err := ss.queryBinlog(ctx, "read the end of the binary log", ss.version.binlogStatusQuery())
		if err != nil || len(rows) == 0 {
			return false, err
		}
		r := rows[0]
		return r.text("File") == file && r.text("Position") == offset, r.err()
	}

	if unchanged, err := logEndsThere(); err != nil || !unchanged {
		return "", err
	}
	set, err := ss.queryScalar(ctx, "read gtid_binlog_pos", "SELECT @@GLOBAL.gtid_binlog_pos AS answer")
	if err != nil {
		return "", err
	}

	// Check again, because a commit may have come before the set was read.
	if unchanged, err := logEndsThere(); err != nil || !unchanged {
		return "", err
	}
	return set, nil
}

var setSavepoint = statement{what: "set a savepoint", text: "SAVEPOINT chunk"}

// setSharedSavepoint sets one savepoint for all later calls of queryInSnapshot. That method rolls back to a savepoint
// after each query, to release the table's metadata lock. Sharing the savepoint saves it a round trip per query. The
// session must be in a read-only snapshot. It must be disconnected afterwards, because queryInSnapshot would roll back
// any write.
func (ss *session) setSharedSavepoint(ctx context.Context) error {
	ss.hasSharedSavepoint = true
	return ss.run(ctx, changeTimeout, setSavepoint)
}

// queryInSnapshot runs a query in the session's transaction, and then releases the table's metadata lock by rolling
// back to a savepoint. The transaction would otherwise hold that lock until it ends, and block ALTER TABLE and every
// statement queued behind that.
func (ss *session) queryInSnapshot(ctx context.Context, timeout time.Duration, what, text string) (resultSet, error) {
	if !ss.hasSharedSavepoint {
		if err := ss.run(ctx, changeTimeout, setSavepoint); err != nil {
			return nil, err
		}
	}
	rows, err := ss.queryWithin(ctx, timeout, what, text)
	if errors.Is(err, ErrStatementTimeout) {
		err = fmt.Errorf("%w: %w", model.ErrChunkTimeout, err)
	}
	if err != nil {
		return nil, err
	}
	return rows, ss.exec(ctx, changeTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT chunk")
}
