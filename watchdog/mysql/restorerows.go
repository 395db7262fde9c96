package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/rowlog"
)

// RestoredRows describes what [Server.RestoreRows] has changed so that the applier can continue.
type RestoredRows struct {
	// GTID identifies the transaction on which the applier had stopped.
	GTID string `json:"gtid"`
	// Tables are changed by that transaction, or by the later ones that were examined with it.
	Tables []model.TableName `json:"tables"`
	RepairCounts
	// Displaced has a range for each row that was removed because another row needs its unique value. The range ends with
	// the removed row, which the primary may have with a different value.
	Displaced []model.TableRange `json:"doubtful"`
	// Missing has a range for each missing row of which the relay log lacks some columns. The caller must fetch those
	// rows from the primary, and pass them to [Server.InsertMissingRows].
	Missing []model.TableRange `json:"wanted"`
}

// RestoreRows fixes a replica whose applier has stopped on a missing or duplicate row. It gives the rows the state that
// the failed transaction expects. Rows that existed on the primary just before the transaction are inserted from the
// relay log. Conflicting rows that did not exist there are removed, after the callback record has saved them.
//
// It does the same for later transactions that change the same tables, up to lookaheadBytes of row data. All changes
// are one transaction that is not written to the binary log, and read_only stays on. RestoreRows does not start the
// applier.
func (s *Server) RestoreRows(ctx context.Context, lookaheadBytes int, record func(done RestoredRows, text string) error) (RestoredRows, error) {
	ss, err := s.sessionWithCurrentGrants(ctx)
	if err != nil {
		return RestoredRows{}, err
	}
	defer ss.disconnect() // discards the session's settings and any uncommitted changes

	// Searching MariaDB's hashed unique keys for conflicting rows reads the whole table. So the first attempt omits
	// that search, and is repeated with it after a duplicate key error.
	tx := restoreTx{ss: ss, record: record}
	err = tx.run(ctx, lookaheadBytes)
	if errno(err) == errnoDuplicateKey {
		tx = restoreTx{ss: ss, record: record, searchHashedKeys: true}
		err = tx.run(ctx, lookaheadBytes)
	}
	return tx.RestoredRows, wrapError("restore rows", err)
}

// restoreTx holds the state of one attempt of RestoreRows.
type restoreTx struct {
	RestoredRows
	ss               *session
	record           func(RestoredRows, string) error
	failure          applierFailure
	tables           []*tableExpectations // in the same order as Tables
	skipReasons      []string             // why the other changed tables cannot be restored
	searchHashedKeys bool                 // see findConflictingRows
}

// run determines which rows the applier's failed transaction needs in order to apply, and restores them. It does the
// same for later transactions in the relay log, up to lookaheadBytes of row data.
func (tx *restoreTx) run(ctx context.Context, lookaheadBytes int) error {
	if err := tx.readExpectations(ctx, lookaheadBytes); err != nil {
		return err
	}
	return tx.write(ctx)
}

// readExpectations reads from the relay log which rows the applier's failed transaction expects to be present or
// absent, and stores that in tx.tables. It includes later transactions, up to lookaheadBytes of row data. It skips
// tables whose rows resilver cannot repair, and fails if no table is left.
func (tx *restoreTx) readExpectations(ctx context.Context, lookaheadBytes int) (err error) {
	if tx.failure, err = tx.ss.readApplierFailure(ctx); err != nil {
		return err
	}
	if tx.failure.errno == errnoDuplicateKey {
		tx.searchHashedKeys = true
	}

	changes, err := tx.failure.readChanges(ctx, lookaheadBytes)
	if err != nil {
		return err
	}
	tx.GTID = tx.failure.gtid
	if err := tx.addChanges(ctx, changes); err != nil {
		return err
	}

	if lookaheadBytes > 0 && slices.ContainsFunc(tx.tables, tx.preventsLookahead) {
		// Start again with only the failed transaction.
		tx.tables = nil
		tx.Tables = nil
		tx.skipReasons = nil
		return tx.readExpectations(ctx, 0)
	}

	if len(tx.tables) > 0 {
		return nil
	}
	if len(tx.skipReasons) > 0 {
		return errors.New(model.AbbreviateList(tx.skipReasons))
	}
	return fmt.Errorf("%w: the relay log has no row events for the transaction", ErrNotRowError)
}

// addChanges groups row changes by table in tx.tables, and notes which rows each change needs to be present or absent.
// If a table's rows cannot be restored, it skips that table and adds the reason to tx.skipReasons.
func (tx *restoreTx) addChanges(ctx context.Context, changes []rowlog.Change) error {
	byName := map[model.TableName]*tableExpectations{} // nil for a skipped table
	for _, change := range changes {
		name := tableOf(change)
		table, known := byName[name]
		if !known {
			var err error
			if table, err = tx.ss.newTableExpectations(ctx, name); err != nil {
				tx.skipReasons = append(tx.skipReasons, err.Error())
			} else {
				tx.tables = append(tx.tables, table)
				tx.Tables = append(tx.Tables, name)
			}
			byName[name] = table
		}
		if table == nil {
			continue
		}

		if err := table.addChange(change); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// preventsLookahead reports whether a table limits the repair to the applier's failed transaction. Normally the repair
// also looks ahead, and restores the rows that later transactions in the relay log need. A table prevents that in two
// cases. Foreign keys may have cascaded changes into it that the relay log lacks. Or it has one of MariaDB's hashed
// unique keys and that key must be searched, which is slow.
func (tx *restoreTx) preventsLookahead(table *tableExpectations) bool {
	isSlowToSearch := func(key uniqueKey) bool { return key.hashed && tx.searchHashedKeys }
	return table.hasUnloggedCascades || slices.ContainsFunc(table.uniqueKeys, isSlowToSearch)
}

func tableOf(change rowlog.Change) model.TableName {
	return model.TableName{Schema: change.Table().Schema, Table: change.Table().Name}
}

// write removes the rows that conflict with the relay log's unapplied changes, and inserts the rows that those changes
// need. It uses one transaction, and commits only if the applier has executed nothing in the meantime.
func (tx *restoreTx) write(ctx context.Context) error {
	formatDescription, err := rowlog.FormatDescription(ctx, nil, tx.failure.from.File)
	if err != nil {
		return err
	}

	return tx.ss.inUnloggedTransaction(ctx, tx.ss.rowEventSettings(formatDescription), func(ctx context.Context) error {
		if err := tx.removeConflictingRows(ctx); err != nil {
			return err
		}
		if err := tx.insertMissingRows(ctx); err != nil {
			return err
		}
		return tx.failure.checkStillStopped(ctx, tx.ss)
	})
}

// rowEventSettings returns the statements that prepare a session to apply row events. formatDescription is the format
// description event of their log, encoded for the BINLOG statement.
func (ss *session) rowEventSettings(formatDescription string) []statement {
	settings := []statement{
		{what: "set the isolation level", text: "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"},
		{what: "send the binary log format description", text: "BINLOG '" + formatDescription + "'"},
	}
	if ss.version.flavor == flavorMySQL {
		// After a format description, MySQL expects the log to supply the next GTID.
		settings = append(settings, statement{what: "reset gtid_next", text: "SET SESSION gtid_next = 'AUTOMATIC'"})
	}
	return settings
}

// removeConflictingRows deletes the replica's rows that would cause a duplicate key error in the relay log's unapplied
// transactions. It first saves those rows by calling tx.record.
//
// A deleted row that none of those transactions changes is listed in tx.Displaced. Such a row may still exist on the
// primary, with a different unique key value.
func (tx *restoreTx) removeConflictingRows(ctx context.Context) error {
	removal := repairTx{ss: tx.ss}
	var displacedByTable [][]model.Key // in the same order as tx.tables
	for _, table := range tx.tables {
		conflicting, displaced, err := table.findConflictingRows(ctx, tx.ss, tx.searchHashedKeys)
		if err != nil {
			return err
		}
		displacedByTable = append(displacedByTable, displaced)
		if len(conflicting) == 0 {
			continue
		}

		if err := tx.ss.checkWritableBySQL(ctx, table.tableLayout); err != nil {
			return err
		}
		removal.diffs = append(removal.diffs, rangeDiff{tableLayout: table.tableLayout, toRemove: conflicting})
		removal.Removed += len(conflicting)
	}

	if removal.Removed > 0 {
		tx.Removed = removal.Removed
		record := func(_ RepairCounts, text string) error { return tx.record(tx.RestoredRows, text) }
		if err := removal.recordChanges(record); err != nil {
			return err
		}
		if err := removal.forEachRange(ctx, removal.deleteRows); err != nil {
			return err
		}
	}

	for i, keys := range displacedByTable {
		for _, key := range keys {
			keyRange, err := tx.tables[i].singleRowRange(ctx, tx.ss, key)
			if err != nil {
				return err
			}
			tx.Displaced = append(tx.Displaced, keyRange)
		}
	}
	return nil
}

// insertMissingRows inserts the rows that the relay log's unapplied transactions need and the replica lacks. It applies
// them as row events, as the applier would. If the relay log lacks some columns of a row, that row is listed in
// tx.Missing instead. Before it inserts anything, it passes the repair's summary, tx.RestoredRows, to the callback
// tx.record.
func (tx *restoreTx) insertMissingRows(ctx context.Context) error {
	var inserts []rowlog.Change
	for _, table := range tx.tables {
		missing, err := table.findMissingRows(ctx, tx.ss)
		if err != nil {
			return err
		}

		for _, expected := range missing {
			if table.isFullImage(expected.image) {
				inserts = append(inserts, rowlog.Change{After: expected.image})
				continue
			}

			key, err := table.keyOfImage(ctx, tx.ss, expected.image)
			if err != nil {
				return err
			}
			keyRange, err := table.singleRowRange(ctx, tx.ss, key)
			if err != nil {
				return err
			}
			tx.Missing = append(tx.Missing, keyRange)
		}
	}

	tx.Added = len(inserts)
	if err := tx.record(tx.RestoredRows, ""); err != nil || len(inserts) == 0 {
		return err
	}

	err := tx.ss.exec(ctx, changeTimeout, "use the SQL thread's time zone", "SET SESSION time_zone = @@GLOBAL.time_zone")
	if err != nil {
		return err
	}
	return tx.ss.applyRowEvents(ctx, inserts)
}
