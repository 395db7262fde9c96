package mysql

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/model"
)

// writeStatementBytes is about how long one statement that writes rows gets.
const writeStatementBytes = 256 << 10

// Sessions write into a read-only replica, in no binary log; values are taken as the
// primary has them, and rows of other tables are left alone.
var repairSettings = []statement{
	{what: "configure the session for row repair", text: "SET SESSION sql_log_bin = 0, foreign_key_checks = 0, innodb_lock_wait_timeout = 10, lock_wait_timeout = 10, sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"},
}

func (m *repairTx) write(ctx context.Context) error {
	replace := m.replaceAllRanges
	if m.extraRows == KeepExtra {
		replace = m.replaceRangesWithoutConflict
	}
	return m.ss.inUnloggedTransaction(ctx, nil, func(ctx context.Context) error {
		if err := replace(ctx); err != nil {
			return err
		}
		return m.checkStillAtPosition(ctx)
	})
}

// inUnloggedTransaction changes rows of a replica in one transaction that is in no binary log, and after
// more settings. It ends before an event of the server's own could write.
func (ss *session) inUnloggedTransaction(ctx context.Context, more []statement, change func(context.Context) error) (err error) {
	if ss.version.flavor == flavorMariaDB { // where a constraint may have come after its rows
		more = append([]statement{{what: "disable CHECK constraints", text: "SET SESSION check_constraint_checks = 0"}}, more...)
	}
	if err := ss.run(ctx, changeTimeout, append(repairSettings[:1:1], more...)...); err != nil {
		return err
	}
	until, err := ss.waitForWriteWindow(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	if err := ss.requireReadOnly(ctx); err != nil {
		return err
	}
	reopen, err := ss.suspendSuperReadOnly(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, reopen()) }()
	if err := ss.exec(ctx, changeTimeout, "begin", "START TRANSACTION"); err != nil {
		return err
	}
	if err := change(ctx); err != nil {
		return errors.Join(err, ss.exec(context.WithoutCancel(ctx), localChunkTimeout, "roll back", "ROLLBACK"))
	}
	return ss.exec(ctx, localChunkTimeout, "commit", "COMMIT")
}

// checkStillAtPosition is asked once all rows are locked: until then somebody may have started
// replication, or promoted this server, and have written newer ones.
func (m *repairTx) checkStillAtPosition(ctx context.Context) error {
	if err := m.ss.requireReadOnly(ctx); err != nil {
		return err
	}
	there, err := m.ss.version.isAtPosition(ctx, m.ss, m.position)
	if err == nil && !there {
		err = fmt.Errorf("%w: replication was started outside resilver", ErrPosition)
	}
	return err
}

// replaceAllRanges removes and adds. Where a row of another range still holds what is unique in one
// to be added, it only removes: once all ranges have, nothing is in the way.
func (m *repairTx) replaceAllRanges(ctx context.Context) error {
	const savepoint = "removed"
	if err := m.forEachRange(ctx, m.deleteRows); err != nil {
		return err
	}
	if err := m.ss.exec(ctx, changeTimeout, "set a savepoint", "SAVEPOINT "+savepoint); err != nil {
		return err
	}
	err := m.forEachRange(ctx, m.insertRows)
	if errno(err) == 1062 { // ER_DUP_ENTRY
		m.Added = 0
		return m.ss.exec(ctx, localChunkTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT "+savepoint)
	}
	if err != nil {
		return err
	}
	return m.forEachRange(ctx, m.verifyRange)
}

// replaceRangesWithoutConflict replaces all ranges but for those in whose way a row stands that the replica keeps:
// they stay as they are.
func (m *repairTx) replaceRangesWithoutConflict(ctx context.Context) error {
	for {
		fits, err := m.tryReplacingRanges(ctx)
		if err != nil {
			return err
		}
		if len(fits) == len(m.diffs) {
			return m.forEachRange(ctx, m.verifyRange)
		}
		if err := m.ss.exec(ctx, localChunkTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT untouched"); err != nil {
			return err
		}
		m.diffs, m.RepairCounts = fits, RepairCounts{}
		for i := range fits {
			m.Removed, m.Added = m.Removed+len(fits[i].toRemove), m.Added+len(fits[i].toAdd)
		}
	}
}

// tryReplacingRanges replaces all ranges, and returns those whose rows could be added.
func (m *repairTx) tryReplacingRanges(ctx context.Context) (fits []rangeDiff, err error) {
	if err := m.ss.exec(ctx, changeTimeout, "set a savepoint", "SAVEPOINT untouched"); err != nil {
		return nil, err
	}
	if err := m.forEachRange(ctx, m.deleteRows); err != nil {
		return nil, err
	}
	for _, ch := range m.diffs {
		if err := m.ss.exec(ctx, changeTimeout, "set a savepoint", "SAVEPOINT ranges"); err != nil {
			return nil, err
		}
		err := m.insertRows(ctx, ch)
		if errno(err) == 1062 {
			m.conflict = err
			err = m.ss.exec(ctx, localChunkTimeout, "roll back to the savepoint", "ROLLBACK TO SAVEPOINT ranges")
		} else if err == nil {
			fits = append(fits, ch)
		}
		if err != nil {
			return nil, err
		}
	}
	return fits, nil
}

func (m *repairTx) forEachRange(ctx context.Context, do func(context.Context, rangeDiff) error) error {
	for _, ch := range m.diffs {
		if err := do(ctx, ch); err != nil {
			return err
		}
	}
	return nil
}

func (m *repairTx) deleteRows(ctx context.Context, ch rangeDiff) error {
	return m.execInBatches(ctx, "remove rows of "+ch.String(), "DELETE FROM "+ch.quotedName()+" WHERE ", " OR ", ch.toRemove, ch.rowCondition)
}

func (m *repairTx) insertRows(ctx context.Context, ch rangeDiff) error {
	return m.execInBatches(ctx, "add rows to "+ch.String(), "INSERT INTO "+ch.quotedName()+" ("+ch.columnList()+") VALUES ", ", ", ch.toAdd, ch.valuesTuple)
}

// verifyRange holds what the range has now against what the primary had.
func (m *repairTx) verifyRange(ctx context.Context, ch rangeDiff) error {
	if surplus := len(ch.extra) + ch.unreadExtra; surplus > 0 {
		own, more, err := m.readReplicaRows(ctx, ch.tableLayout, ch.chunk)
		if err == nil && (len(subtractRows(ch.chunk.Data, own)) > 0 || len(own)+more != len(ch.chunk.Data)+surplus) {
			err = fmt.Errorf("%w: %s", ErrRowsStillDiffer, ch.TableName)
		}
		return err
	}
	own, err := m.ss.checksumChunk(ctx, localChunkTimeout, ch.tableLayout, ch.chunk.After, ch.chunk.Upto)
	if err == nil && !own.Equal(ch.chunk) {
		err = fmt.Errorf("%w: %s", ErrRowsStillDiffer, ch.TableName)
	}
	return err
}

// execInBatches writes rows, as many with one statement as fit.
func (m *repairTx) execInBatches(ctx context.Context, what, begin, between string, rows []model.Row, of func(model.Row) (string, error)) error {
	text := ""
	for i, row := range rows {
		part, err := of(row)
		if err != nil {
			return err
		}
		if text != "" {
			text += between
		}
		text += part
		if len(text) < writeStatementBytes && i < len(rows)-1 {
			continue
		}
		if err := m.ss.exec(ctx, localChunkTimeout, what, begin+text); err != nil {
			return err
		}
		text = ""
	}
	return nil
}
