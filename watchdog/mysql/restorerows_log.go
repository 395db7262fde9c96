package mysql

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

const (
	errnoKeyNotFound  = 1032 // ER_KEY_NOT_FOUND
	errnoDuplicateKey = 1062 // ER_DUP_ENTRY
	errnoDeadlock     = 1213 // ER_LOCK_DEADLOCK
)

// rowErrnos are the errors for a missing or duplicate row.
var rowErrnos = []int{errnoKeyNotFound, errnoDuplicateKey}

// ErrNotRowError means that the applier has stopped on a different error, or has not stopped.
var ErrNotRowError = errors.New("the SQL thread did not stop on a missing or duplicate row")

// ErrApplierRunning means that the applier has been started again, or has no error.
var ErrApplierRunning = fmt.Errorf("%w: it is running", ErrNotRowError)

// errNotInRelayLog can occur because restarting the I/O thread may discard the relay logs.
var errNotInRelayLog = errors.New("the relay logs do not contain the complete transaction")

// errRelayLogEncrypted is permanent, because the server decrypts only its binary logs for clients.
var errRelayLogEncrypted = errors.New("the relay log is encrypted, so resilver cannot read the failed transaction")

// IsTransient reports whether a repair that failed with err may succeed if it is retried. That is so if replication was
// started meanwhile, another session held a lock, or a scheduled event has to finish first.
func IsTransient(err error) bool {
	return errors.Is(err, ErrWrongPosition) || errors.Is(err, ErrStatementTimeout) || errors.Is(err, errEventDue) ||
		errno(err) == errnoLockWaitTimeout || errno(err) == errnoDeadlock
}

// applierFailure describes an applier that has stopped on a missing or duplicate row.
type applierFailure struct {
	errno    int
	executed string          // the replica's executed set while the applier is stopped
	from     rowlog.Position // in the relay log, at or before the failed transaction

	isFailed  func(gtid string) bool // the first transaction that matches is the failed one
	isApplied func(gtid string) bool // parallel workers may already have applied later transactions
	// ambiguous means that the server does not report which of the pending transactions has failed. Changes to other
	// tables are then examined too.
	ambiguous bool

	// readChanges sets these fields.
	gtid      string // of the failed transaction
	truncated bool   // that transaction contains more than row changes
}

// readApplierFailure returns the error and the relay log position at which the applier has stopped. The server must
// have exactly one channel, whose applier has stopped on a missing or duplicate row. Otherwise the error wraps
// ErrNotRowError, as ErrApplierRunning does too.
func (ss *session) readApplierFailure(ctx context.Context) (applierFailure, error) {
	sources, err := ss.sources(ctx)
	if err != nil {
		return applierFailure{}, err
	}
	status, err := ss.replicaStatus(ctx)
	if err != nil {
		return applierFailure{}, err
	}
	if len(sources) != 1 || len(status) != 1 {
		return applierFailure{}, fmt.Errorf("%w: %d channels", ErrNotRowError, len(status))
	}

	applier := sources[0].Applier
	if applier.Running != state.ThreadStopped || applier.Errno == 0 {
		return applierFailure{}, ErrApplierRunning
	}
	if !slices.Contains(rowErrnos, applier.Errno) {
		return applierFailure{}, fmt.Errorf("%w: error %d", ErrNotRowError, applier.Errno)
	}

	failure := applierFailure{errno: applier.Errno}
	if failure.from, err = ss.relayLogPosition(ctx, status[0]); err != nil {
		return failure, err
	}
	if failure.executed, err = ss.version.executedGTIDs(ctx, ss); err != nil {
		return failure, err
	}
	err = ss.version.identifyFailedTransaction(ctx, ss, applier.GTID, &failure)
	return failure, err
}

// relayLogPosition returns the applier's position in a row of SHOW REPLICA STATUS, with the relay log's absolute path.
func (ss *session) relayLogPosition(ctx context.Context, status *row) (rowlog.Position, error) {
	paths, err := ss.queryRow(ctx, "read the relay log location",
		"SELECT @@GLOBAL.datadir AS datadir, COALESCE(@@GLOBAL.relay_log_basename, '') AS base")
	if err != nil {
		return rowlog.Position{}, err
	}

	dir := filepath.Dir(paths.text("base"))
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(paths.text("datadir"), dir)
	}
	position := rowlog.Position{
		File:   filepath.Join(dir, status.text("Relay_Log_File")),
		Offset: int64(status.int("Relay_Log_Pos")),
	}
	return position, errors.Join(status.err(), paths.err())
}

// identifyFailedTransaction sets failure.isFailed, which recognises the GTID on which the applier has failed, and
// failure.isApplied, which recognises the GTIDs already applied. failedGTID is the GTID that MySQL reports with the
// error, and must not be empty.
func (mySQL) identifyFailedTransaction(_ context.Context, _ *session, failedGTID string, failure *applierFailure) error {
	if failedGTID == "" {
		return errors.New("the server does not report which transaction failed")
	}

	failure.isFailed = func(gtid string) bool { return gtid == failedGTID }
	failure.isApplied = func(gtid string) bool { return state.ContainsGTID(failure.executed, gtid) }
	return nil
}

// identifyFailedTransaction sets failure.isFailed, which recognises the GTID on which the applier has failed, and
// failure.isApplied, which recognises the GTIDs already applied. It assumes that the applier has failed on the first
// transaction after gtid_slave_pos. With several domains that is uncertain, so it marks the failure as ambiguous.
func (mariaDB) identifyFailedTransaction(ctx context.Context, ss *session, _ string, failure *applierFailure) error {
	r, err := ss.queryRow(ctx, "read gtid_slave_pos", "SELECT @@GLOBAL.gtid_slave_pos AS answer")
	if err != nil {
		return err
	}
	position := r.mariadbGTIDs("answer")

	failure.isApplied = func(gtid string) bool {
		parsed, _ := gtidset.ParseMariaDB(gtid)
		if len(parsed) != 1 {
			return false
		}
		lastApplied, _ := position.LastInDomain(parsed[0].Domain)
		return parsed[0].Sequence <= lastApplied
	}
	failure.isFailed = func(gtid string) bool { return !failure.isApplied(gtid) }
	failure.ambiguous = len(position.MariaDB()) > 1 // domains are applied in parallel
	return r.err()
}

// readChanges returns the row changes of the applier's failed transaction from the relay log, and sets f.gtid and
// f.truncated. It adds the changes that later, unapplied transactions make to the same tables, until it has read
// lookaheadBytes of row data. If it is uncertain which transaction has failed (f.ambiguous), it adds the changes to all
// tables. It stops at a transaction that contains more than row changes.
func (f *applierFailure) readChanges(ctx context.Context, lookaheadBytes int) (changes []rowlog.Change, err error) {
	failedTables := map[model.TableName]bool{}

	findFailed := func(tx *rowlog.Transaction) (readOn bool) {
		if !f.isFailed(tx.GTID) {
			return true
		}
		f.gtid = tx.GTID
		f.truncated = tx.TruncatedReason != ""
		changes = tx.Changes
		for _, change := range tx.Changes {
			failedTables[tableOf(change)] = true
		}
		return (!f.truncated || f.ambiguous) && lookaheadBytes > 0
	}

	lookAhead := func(tx *rowlog.Transaction) (readOn bool) {
		switch {
		case tx.GTID == "": // without a GTID, it is unknown whether the transaction has been applied
			return false
		case f.isApplied(tx.GTID):
			return true
		case tx.TruncatedReason != "", !tx.HasFullBeforeImages():
			return false
		}
		for _, change := range tx.Changes {
			if f.ambiguous || failedTables[tableOf(change)] {
				changes = append(changes, change)
			}
			lookaheadBytes -= change.Size()
		}
		return lookaheadBytes > 0
	}

	err = rowlog.Read(ctx, nil, f.from, func(tx *rowlog.Transaction) (bool, error) {
		if f.gtid == "" {
			return findFailed(tx), nil
		}
		return lookAhead(tx), nil
	})
	switch {
	case errors.Is(err, rowlog.ErrEncrypted):
		err = errRelayLogEncrypted
	case err == nil && f.gtid == "":
		err = errNotInRelayLog
	}
	return changes, err
}

// checkStillStopped returns an error if the server has been promoted, or has executed transactions since its applier
// stopped on the error.
func (f *applierFailure) checkStillStopped(ctx context.Context, ss *session) error {
	if err := ss.requireReadOnly(ctx); err != nil {
		return err
	}

	executed, err := ss.version.executedGTIDs(ctx, ss)
	if err != nil {
		return err
	}
	if executed != f.executed {
		return fmt.Errorf("%w: replication was started outside resilver", ErrWrongPosition)
	}
	return nil
}
