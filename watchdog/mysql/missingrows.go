package mysql

import (
	"context"
	"fmt"
	"slices"

	"resilver/watchdog/model"
)

// InsertMissingRows copies single rows from the primary into this replica, in one transaction that is not written to
// the binary log. It first saves the rows, as SQL statements, through the record callback.
//
// Only the last row of each chunk (a range of the primary's rows) is inserted. The caller must therefore request chunks
// whose upper bounds are the keys of the missing rows. If a chunk does not end with that key, the primary has deleted
// the row, and InsertMissingRows returns an error.
func (s *Server) InsertMissingRows(ctx context.Context, primaryChunks []model.Chunk,
	record func(rows RepairCounts, text string) error,
) (RepairCounts, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return RepairCounts{}, err
	}
	defer ss.disconnect()

	tx := repairTx{ss: ss}
	err = tx.insertLastRows(ctx, primaryChunks, record)
	return tx.RepairCounts, wrapError("add rows", err)
}

// insertLastRows inserts the last row of each chunk (a range of the primary's rows) into this replica. The caller has
// chosen the chunks so that those are the rows that the replica lacks. The rows are first saved through the record
// callback, and then inserted in one transaction that is not written to the binary log.
func (tx *repairTx) insertLastRows(ctx context.Context, primaryChunks []model.Chunk, record recordFunc) error {
	if err := tx.collectLastRows(ctx, primaryChunks); err != nil {
		return err
	}
	if err := tx.recordChanges(record); err != nil {
		return err
	}

	return tx.ss.inUnloggedTransaction(ctx, nil, func(ctx context.Context) error {
		return tx.forEachRange(ctx, tx.insertRows)
	})
}

// collectLastRows adds the last row of each chunk (a range of the primary's rows) to tx.diffs, for a later insert. The
// caller has chosen each chunk so that chunk.Upto is the key of a row that this replica lacks. It fails if a chunk's
// last row has another key, or if the row cannot be inserted exactly as it is.
func (tx *repairTx) collectLastRows(ctx context.Context, primaryChunks []model.Chunk) error {
	for _, chunk := range primaryChunks {
		layout, err := tx.ss.readLayout(ctx, chunk.TableName)
		if err != nil {
			return err
		}
		if err := tx.ss.checkWritableBySQL(ctx, layout); err != nil {
			return err
		}

		last := len(chunk.Data) - 1
		hasWantedRow := layout.columnSignature == chunk.ColumnSignature &&
			last >= 0 && slices.Equal(layout.keyOf(chunk.Data[last]), chunk.Upto)
		if !hasWantedRow {
			return fmt.Errorf("a partially logged row of %s no longer exists on the primary", chunk.TableName)
		}

		diff := rangeDiff{tableLayout: layout, chunk: chunk, toAdd: chunk.Data[last:]}
		if err := layout.checkLossless(diff.toAdd); err != nil {
			return err
		}
		tx.diffs = append(tx.diffs, diff)
		tx.Added++
	}
	return nil
}
