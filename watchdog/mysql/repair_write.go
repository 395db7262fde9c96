package mysql

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/model"
)

// writeStatementBytes is the approximate size limit of one statement that writes rows.
const writeStatementBytes = 256 << 10

// repairSettings configures a session that writes rows on a read-only replica. The session writes no binary log, accepts
// values exactly as the primary has them, and does not cascade changes to other tables.
var repairSettings = statement{
	what: "configure the session for row repair",
	text: "SET SESSION sql_log_bin = 0, foreign_key_checks = 0, innodb_lock_wait_timeout = 10, lock_wait_timeout = 10, sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'",
}

// write applies the differences in one transaction. It commits only if the replica is still at the GTID position at
// which the primary's rows were read.
func (tx *repairTx) write(ctx context.Context) error {
	replace := tx.replaceAllRanges
	if tx.extraRows == KeepExtra {
		replace = tx.replaceRangesWithoutConflict
	}

	return tx.ss.inUnloggedTransaction(ctx, nil, func(ctx context.Context) error {
		if err := replace(ctx); err != nil {
			return err
		}
		return tx.checkStillAtPosition(ctx)
	})
}

// inUnloggedTransaction runs the callback change in a transaction on a read-only server, without writing to the binary
// log. It runs the statements in extraSettings first, and rolls back if the callback fails.
//
// super_read_only is off during the transaction, which lets scheduled events run. The transaction must therefore finish
// before the next event is due, and is given a deadline for that.
func (ss *session) inUnloggedTransaction(ctx context.Context, extraSettings []statement, change func(context.Context) error) (err error) {
	settings := []statement{repairSettings}
	if ss.version.flavor == flavorMariaDB {
		// On MariaDB, a table may have rows that violate a constraint that was added after them.
		settings = append(settings, statement{what: "disable CHECK constraints", text: "SET SESSION check_constraint_checks = 0"})
	}
	if err := ss.run(ctx, changeTimeout, append(settings, extraSettings...)...); err != nil {
		return err
	}

	deadline, err := ss.waitForWriteWindow(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()

	if err := ss.requireReadOnly(ctx); err != nil {
		return err
	}
	restoreSuperReadOnly, err := ss.suspendSuperReadOnly(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, restoreSuperReadOnly()) }()

	if err := ss.exec(ctx, changeTimeout, "begin", "START TRANSACTION"); err != nil {
		return err
	}
	if err := change(ctx); err != nil {
		return errors.Join(err, ss.exec(context.WithoutCancel(ctx), localChunkTimeout, "roll back", "ROLLBACK"))
	}
	return ss.exec(ctx, localChunkTimeout, "commit", "COMMIT")
}

// checkStillAtPosition returns an error if the replica was promoted, or is no longer at the GTID position at which the
// primary's rows were read. It must be called after all repaired rows are locked, because until then replication or a
// client could write newer versions of them.
func (tx *repairTx) checkStillAtPosition(ctx context.Context) error {
	if err := tx.ss.requireReadOnly(ctx); err != nil {
		return err
	}

	atPosition, err := tx.ss.version.isAtPosition(ctx, tx.ss, tx.position)
	if err != nil {
		return err
	}
	if !atPosition {
		return fmt.Errorf("%w: replication was started outside resilver", ErrWrongPosition)
	}
	return nil
}

// replaceAllRanges deletes the replica's differing rows in all key ranges of tx.diffs, inserts the primary's rows, and
// verifies the result.
//
// An insert can fail because a wrong row outside these ranges has the same unique key value. In that case
// replaceAllRanges undoes the inserts, keeps the deletions and returns nil. A later repair can insert the rows, once
// that wrong row has been deleted too.
func (tx *repairTx) replaceAllRanges(ctx context.Context) error {
	const savepoint = "removed"
	if err := tx.forEachRange(ctx, tx.deleteRows); err != nil {
		return err
	}
	if err := tx.ss.exec(ctx, changeTimeout, "set a savepoint", "SAVEPOINT "+savepoint); err != nil {
		return err
	}

	err := tx.forEachRange(ctx, tx.insertRows)
	if errno(err) == errnoDuplicateKey {
		tx.Added = 0
		return tx.ss.exec(ctx, localChunkTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT "+savepoint)
	}
	if err != nil {
		return err
	}

	return tx.forEachRange(ctx, tx.verifyRange)
}

// replaceRangesWithoutConflict repairs all ranges except those whose new rows conflict on a unique key with a row that
// the replica keeps. Those ranges stay unchanged.
func (tx *repairTx) replaceRangesWithoutConflict(ctx context.Context) error {
	for {
		succeeded, err := tx.tryReplacingRanges(ctx)
		if err != nil {
			return err
		}
		if len(succeeded) == len(tx.diffs) {
			return tx.forEachRange(ctx, tx.verifyRange)
		}

		// Undo the attempt, and try again without the conflicting ranges.
		if err := tx.ss.exec(ctx, localChunkTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT untouched"); err != nil {
			return err
		}
		tx.diffs = succeeded
		tx.RepairCounts = RepairCounts{}
		for i := range succeeded {
			tx.addDiff(&succeeded[i])
		}
	}
}

// tryReplacingRanges makes one attempt to replace the replica's differing rows with the primary's. It deletes the rows
// of all key ranges first, and then inserts the new rows range by range. It returns the ranges whose inserts caused no
// duplicate key error, and stores the last such error in tx.conflict. The caller can undo the whole attempt by rolling
// back to the savepoint "untouched".
func (tx *repairTx) tryReplacingRanges(ctx context.Context) (succeeded []rangeDiff, err error) {
	if err := tx.ss.exec(ctx, changeTimeout, "set a savepoint", "SAVEPOINT untouched"); err != nil {
		return nil, err
	}
	if err := tx.forEachRange(ctx, tx.deleteRows); err != nil {
		return nil, err
	}

	for _, diff := range tx.diffs {
		if err := tx.ss.exec(ctx, changeTimeout, "set a savepoint", "SAVEPOINT ranges"); err != nil {
			return nil, err
		}

		err := tx.insertRows(ctx, diff)
		if err == nil {
			succeeded = append(succeeded, diff)
			continue
		}
		if errno(err) != errnoDuplicateKey {
			return nil, err
		}

		tx.conflict = err
		if err := tx.ss.exec(ctx, localChunkTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT ranges"); err != nil {
			return nil, err
		}
	}
	return succeeded, nil
}

// forEachRange calls action with the differing rows of each key range in tx.diffs. It stops at the first error, and
// returns it.
func (tx *repairTx) forEachRange(ctx context.Context, action func(context.Context, rangeDiff) error) error {
	for _, diff := range tx.diffs {
		if err := action(ctx, diff); err != nil {
			return err
		}
	}
	return nil
}

// deleteRows deletes the rows in diff.toRemove from the replica, by primary key.
func (tx *repairTx) deleteRows(ctx context.Context, diff rangeDiff) error {
	prefix := "DELETE FROM " + diff.quotedName() + " WHERE "
	return tx.execInBatches(ctx, "remove rows of "+diff.String(), prefix, " OR ", diff.toRemove, diff.rowCondition)
}

// insertRows inserts the primary's rows in diff.toAdd on the replica.
func (tx *repairTx) insertRows(ctx context.Context, diff rangeDiff) error {
	prefix := "INSERT INTO " + diff.quotedName() + " (" + diff.columnList() + ") VALUES "
	return tx.execInBatches(ctx, "add rows to "+diff.String(), prefix, ", ", diff.toAdd, diff.valuesTuple)
}

// verifyRange returns ErrRowsStillDiffer unless a repaired key range now has the rows that were read on the primary
// (diff.chunk). Extra rows, whose keys exist only on the replica, are allowed if the repair has deliberately kept them.
func (tx *repairTx) verifyRange(ctx context.Context, diff rangeDiff) error {
	var matches bool
	if extraCount := len(diff.extra) + diff.unreadExtra; extraCount > 0 {
		// The extra rows change the checksum, so the rows themselves are compared.
		rows, unread, err := tx.readReplicaRows(ctx, diff.tableLayout, diff.chunk)
		if err != nil {
			return err
		}
		hasPrimaryRows := len(subtractRows(diff.chunk.Data, rows)) == 0
		matches = hasPrimaryRows && len(rows)+unread == len(diff.chunk.Data)+extraCount
	} else {
		local, err := tx.ss.checksumChunk(ctx, localChunkTimeout, diff.tableLayout, diff.chunk.After, diff.chunk.Upto)
		if err != nil {
			return err
		}
		matches = local.Equal(diff.chunk)
	}

	if !matches {
		return fmt.Errorf("%w: %s", ErrRowsStillDiffer, diff.TableName)
	}
	return nil
}

// execInBatches runs statements that consist of prefix and the formatted rows, joined by separator. Each statement takes
// rows until it reaches writeStatementBytes.
func (tx *repairTx) execInBatches(ctx context.Context, what, prefix, separator string, rows []model.Row,
	format func(model.Row) (string, error),
) error {
	batch := ""
	for i, row := range rows {
		rowSQL, err := format(row)
		if err != nil {
			return err
		}
		if batch != "" {
			batch += separator
		}
		batch += rowSQL

		if len(batch) < writeStatementBytes && i < len(rows)-1 {
			continue
		}
		if err := tx.ss.exec(ctx, localChunkTimeout, what, prefix+batch); err != nil {
			return err
		}
		batch = ""
	}
	return nil
}
