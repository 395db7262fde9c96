package mysql

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"resilver/watchdog/model"
)

// snapshotRetryTimeout is how long a snapshot with a known set is tried for.
const snapshotRetryTimeout = 4 * time.Second

// errBusy means that no snapshot could be taken whose set is known.
var errBusy = errors.New("transactions commit too fast to determine the snapshot's GTID set")

// snapshot begins a transaction and returns the executed set that it sees.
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

// beginSnapshot starts a transaction that sees what is committed now, whatever the
// server's isolation level is.
func (ss *session) beginSnapshot(ctx context.Context) error {
	return ss.run(ctx, changeTimeout, statement{what: "set the isolation level", text: "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ"},
		statement{what: "begin a snapshot", text: "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"})
}

// snapshot: nothing tells the set of a snapshot. It is known where the set was
// the same before and after; but for a transaction that is just being added to
// the set, and is in the snapshot already.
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

// snapshot: the server keeps the place in its binary log that belongs to a
// snapshot (Binlog_snapshot_file, Binlog_snapshot_position), which is in step
// with it, where gtid_binlog_pos was not in 1211 of 1471 (10.11).
func (mariaDB) snapshot(ctx context.Context, ss *session) (string, error) {
	if err := ss.beginSnapshot(ctx); err != nil {
		return "", err
	}
	const what = "read the binary log position of a snapshot"
	rows, err := ss.query(ctx, what, "SHOW STATUS LIKE 'Binlog_snapshot_%'")
	if err != nil {
		return "", err
	}
	place := map[string]string{}
	for _, r := range rows {
		place[r.text("Variable_name")] = r.text("Value")
	}
	file, at := place["Binlog_snapshot_file"], place["Binlog_snapshot_position"]
	if _, err := strconv.ParseUint(at, 10, 64); err != nil || file == "" {
		return "", errors.New("the snapshot has no binary log position: log_bin must be on")
	}
	if set, err := ss.gtidsIfLogEndsAt(ctx, file, at); err != nil || set != "" {
		return set, err
	}
	r, err := ss.queryRow(ctx, what, "SELECT BINLOG_GTID_POS(?, "+at+") AS answer", file)
	if err != nil {
		return "", err
	}
	if r.isNull("answer") {
		return "", fmt.Errorf("%w; it also cannot be read from %s, which may have an event larger than max_allowed_packet", errBusy, file)
	}
	return r.gtids("answer"), r.err()
}

func (d mySQL) positionCoveringSnapshot(ctx context.Context, ss *session) (string, error) {
	return d.executedGTIDs(ctx, ss)
}

// positionCoveringSnapshot: a transaction is in the binary log before anybody sees it. A replica may have none.
func (mariaDB) positionCoveringSnapshot(ctx context.Context, ss *session) (string, error) {
	return ss.queryScalar(ctx, "read gtid_binlog_pos", "SELECT IF(@@GLOBAL.gtid_binlog_pos = '', @@GLOBAL.gtid_slave_pos, @@GLOBAL.gtid_binlog_pos) AS answer")
}

// gtidsIfLogEndsAt is the executed set at a place in the binary log, where that still ends there;
// empty where it does not. BINLOG_GTID_POS reads all of the log before the place.
func (ss *session) gtidsIfLogEndsAt(ctx context.Context, file, at string) (string, error) {
	ends := func() (bool, error) {
		rows, err := ss.queryBinlog(ctx, "read the end of the binary log", ss.version.binlogStatusQuery())
		if err != nil || len(rows) == 0 {
			return false, err
		}
		r := rows[0]
		return r.text("File") == file && r.text("Position") == at, r.err()
	}
	if there, err := ends(); err != nil || !there {
		return "", err
	}
	set, err := ss.queryScalar(ctx, "read gtid_binlog_pos", "SELECT @@GLOBAL.gtid_binlog_pos AS answer")
	if err != nil {
		return "", err
	}
	if there, err := ends(); err != nil || !there { // the set may be of a later end
		return "", err
	}
	return set, nil
}

var setSavepoint = statement{what: "set a savepoint", text: "SAVEPOINT chunk"}

// keepSavepoint lets all later calls of within share one savepoint, which saves a round trip each. The session must
// be in a read-only snapshot, and be disconnected afterwards: within would roll back any write.
func (ss *session) keepSavepoint(ctx context.Context) error {
	ss.savepointKept = true
	return ss.run(ctx, changeTimeout, setSavepoint)
}

// queryInSnapshot runs a query in the session's transaction, and then releases the table's metadata lock. The transaction
// would otherwise keep it to its end, and block ALTER TABLE and every statement queued behind that.
func (ss *session) queryInSnapshot(ctx context.Context, limit time.Duration, what, text string) (resultSet, error) {
	if !ss.savepointKept {
		if err := ss.run(ctx, changeTimeout, setSavepoint); err != nil {
			return nil, err
		}
	}
	rows, err := ss.queryWithin(ctx, limit, what, text)
	if errors.Is(err, ErrStatementTimeout) {
		err = fmt.Errorf("%w: %w", model.ErrChunkTimeout, err)
	}
	if err != nil {
		return nil, err
	}
	return rows, ss.exec(ctx, changeTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT chunk")
}
