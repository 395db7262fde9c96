package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"resilver/watchdog/model"
)

// ErrRowsStillDiffer means that the rows did not match the primary's after they were written. The repair was rolled
// back.
var ErrRowsStillDiffer = errors.New("the rows would still differ after the repair")

// ErrExtraRowConflict means that an extra row, which the replica keeps, has the same value in a unique key as a row that
// the replica lacks. The ranges without such a conflict were repaired.
var ErrExtraRowConflict = errors.New("an extra row on the replica conflicts on a unique key")

// RepairCounts says how many rows were changed. A replaced row counts as both removed and added.
type RepairCounts struct {
	Removed int `json:"removed"`
	Added   int `json:"added"`
}

// addDiff adds the numbers of rows to remove and to add in one key range to the totals.
func (c *RepairCounts) addDiff(diff *rangeDiff) {
	c.Removed += len(diff.toRemove)
	c.Added += len(diff.toAdd)
}

// ExtraRowPolicy says what a repair does with extra rows, whose primary keys exist only on the replica.
type ExtraRowPolicy bool

// Extra rows are kept unless their removal was requested.
const (
	KeepExtra   ExtraRowPolicy = false
	RemoveExtra ExtraRowPolicy = true
)

// recordFunc saves the rows that a repair is about to change, given as an SQL script. An error cancels the repair.
type recordFunc = func(rows RepairCounts, text string) error

// RepairRows makes a replica's rows equal to primaryChunks, which are key ranges of rows read on the primary. The
// parameter position is the GTID position at which they were read, and the replica must be stopped there. RepairRows
// first calls record with an SQL script of the rows that it will remove and add. It then writes in one transaction that
// is not written to the binary log. read_only stays on.
//
// extraRows says whether to keep or remove the rows whose primary keys exist only on the replica. With RemoveExtra,
// inserting a row may fail because a row in another key range has the same unique key value. RepairRows then commits
// its deletions but no inserts, and the caller must repair these ranges again later.
func (s *Server) RepairRows(ctx context.Context, position string, primaryChunks []model.Chunk, extraRows ExtraRowPolicy,
	record func(rows RepairCounts, text string) error,
) (RepairCounts, error) {
	ss, err := s.sessionWithCurrentGrants(ctx)
	if err != nil {
		return RepairCounts{}, err
	}
	defer ss.disconnect() // discards the session's settings and any uncommitted changes

	tx := repairTx{
		ss:            ss,
		position:      position,
		primaryChunks: primaryChunks,
		extraRows:     extraRows,
	}
	err = tx.repair(ctx, record)
	return tx.RepairCounts, wrapError("repair rows", err)
}

// DiffRows compares this replica's rows with primaryChunks, which are key ranges of rows read on the primary. It
// returns one result for each chunk, and both versions of the differing rows as an SQL script. It changes nothing.
func (s *Server) DiffRows(ctx context.Context, primaryChunks []model.Chunk) (diffs []model.RowDiff, script string, err error) {
	ss, err := s.sessionWithCurrentGrants(ctx)
	if err != nil {
		return nil, "", err
	}
	defer ss.disconnect()

	tx := repairTx{
		ss:            ss,
		primaryChunks: primaryChunks,
		extraRows:     KeepExtra,
		diffOnly:      true,
	}
	if err := tx.compare(ctx); err != nil {
		return nil, "", wrapError("compare rows", err)
	}

	diffs = make([]model.RowDiff, len(tx.diffs))
	for i := range tx.diffs {
		diff := &tx.diffs[i]
		diffs[i] = model.RowDiff{
			Missing: len(diff.toAdd) - len(diff.toRemove),
			Changed: len(diff.toRemove),
			Extra:   len(diff.extra) + diff.unreadExtra,
			Unsaved: diff.unreadExtra,
			Rows:    diff.toAdd,
		}
		for _, row := range diff.toAdd {
			diffs[i].Keys = append(diffs[i].Keys, diff.keyOf(row))
		}
	}

	script, err = tx.script()
	return diffs, script, err
}

// repairTx holds the state of one comparison with the primary's chunks, and of the transaction that repairs the
// differences.
type repairTx struct {
	RepairCounts
	ss            *session
	position      string // the GTID position at which primaryChunks were read
	primaryChunks []model.Chunk
	extraRows     ExtraRowPolicy
	diffOnly      bool  // the differences are only reported
	conflict      error // the duplicate key error that left a range unrepaired
	diffs         []rangeDiff
}

// rangeDiff holds the differences between the replica and the primary in one key range. A row that differs is in both
// toRemove and toAdd.
type rangeDiff struct {
	*tableLayout
	chunk       model.Chunk // the range as it is on the primary
	toRemove    []model.Row
	toAdd       []model.Row
	extra       []model.Row // rows that only the replica has, and that it keeps
	unreadExtra int         // the number of further extra rows, which were not read
}

// repair compares the replica's ranges with the primary's. If any differ, it calls record with the planned changes, and
// then makes them. It returns ErrExtraRowConflict if a unique key conflict has left a range unrepaired.
func (tx *repairTx) repair(ctx context.Context, record recordFunc) error {
	if err := tx.compare(ctx); err != nil {
		return err
	}
	if tx.Removed+tx.Added == 0 {
		return nil
	}

	if err := tx.recordChanges(record); err != nil {
		return err
	}
	if err := tx.write(ctx); err != nil {
		return err
	}

	if tx.conflict != nil {
		return fmt.Errorf("%w: %w", ErrExtraRowConflict, tx.conflict)
	}
	return nil
}

// compare reads the replica's rows in one snapshot, and compares them with tx.primaryChunks, the key ranges of rows
// read on the primary. It stores each range's differences in tx.diffs.
func (tx *repairTx) compare(ctx context.Context) error {
	if err := tx.ss.beginSnapshot(ctx); err != nil {
		return err
	}

	var layout *tableLayout
	for _, chunk := range tx.primaryChunks {
		var err error
		if layout, err = tx.ss.reuseOrReadLayout(ctx, layout, chunk.TableName); err != nil {
			return err
		}
		if layout.columnSignature != chunk.ColumnSignature {
			return fmt.Errorf("%s has different columns on the primary", chunk.TableName)
		}

		replicaRows, unread, err := tx.readReplicaRows(ctx, layout, chunk)
		if err != nil {
			return err
		}
		diff := rangeDiff{
			tableLayout: layout,
			chunk:       chunk,
			toRemove:    subtractRows(replicaRows, chunk.Data),
			toAdd:       subtractRows(chunk.Data, replicaRows),
			unreadExtra: unread,
		}
		if tx.extraRows == KeepExtra {
			diff.excludeExtraRowsFromRemoval()
		}

		if err := tx.checkWritable(ctx, &diff); err != nil {
			return err
		}
		tx.diffs = append(tx.diffs, diff)
		tx.addDiff(&diff)
	}

	return tx.ss.exec(ctx, changeTimeout, "end the snapshot", "ROLLBACK")
}

// A replica may keep very many extra rows, for example as an archive. If a range has more than maxExtraRowsToRead of
// them, only the rows with the primary's keys are read, provided that there are at most maxKeysToLookUp such keys.
const (
	maxExtraRowsToRead = 1000
	maxKeysToLookUp    = 200
)

// readReplicaRows returns the replica's rows in the key range of chunk, which holds rows read on the primary.
//
// The replica may have extra rows, whose keys do not exist on the primary. If the repair keeps those and there are more
// than maxExtraRowsToRead, only the rows with the primary's keys are read. The result unread is then the number of rows
// left out. That shortcut needs a chunk of at most maxKeysToLookUp rows.
func (tx *repairTx) readReplicaRows(ctx context.Context, layout *tableLayout, chunk model.Chunk) (rows []model.Row, unread int, err error) {
	count := 0
	canLookUpByKey := tx.extraRows == KeepExtra && len(layout.key) > 0 && len(chunk.Data) <= maxKeysToLookUp
	if canLookUpByKey {
		if count, err = tx.ss.countRowsUpTo(ctx, layout, chunk, len(chunk.Data)+maxExtraRows); err != nil {
			return nil, 0, err
		}
	}
	if count <= len(chunk.Data)+maxExtraRowsToRead {
		rows, err = tx.ss.readRange(ctx, localChunkTimeout, layout, chunk.After, chunk.Upto)
		return rows, 0, err
	}

	conditions := make([]string, len(chunk.Data))
	for i, row := range chunk.Data {
		if conditions[i], err = layout.rowCondition(row); err != nil {
			return nil, 0, err
		}
	}
	if len(conditions) > 0 {
		from := layout.fromClause() + " WHERE " + strings.Join(conditions, " OR ")
		rows, err = tx.ss.readTableRows(ctx, localChunkTimeout, layout, from)
	}
	return rows, count - len(rows), err
}

// checkWritable returns an error if INSERT and DELETE cannot safely repair the differing rows in diff. That is so if a
// value cannot be written exactly, or if the statements would have side effects, such as firing a trigger. It checks
// nothing if no row will be written.
func (tx *repairTx) checkWritable(ctx context.Context, diff *rangeDiff) error {
	if tx.diffOnly || len(diff.toRemove)+len(diff.toAdd) == 0 {
		return nil
	}
	if err := diff.checkLossless(diff.toAdd); err != nil {
		return err
	}
	return tx.ss.checkWritableBySQL(ctx, diff.tableLayout)
}

// excludeExtraRowsFromRemoval moves the replica's extra rows from diff.toRemove to diff.extra, so that the repair keeps
// them. A row is extra if its primary key does not exist on the primary.
func (diff *rangeDiff) excludeExtraRowsFromRemoval() {
	keyText := func(row model.Row) string { return fmt.Sprintf("%q", diff.keyOf(row)) }
	onPrimary := map[string]bool{}
	for _, row := range diff.toAdd {
		onPrimary[keyText(row)] = true
	}

	var replaced []model.Row
	for _, row := range diff.toRemove {
		if onPrimary[keyText(row)] {
			replaced = append(replaced, row)
		} else {
			diff.extra = append(diff.extra, row)
		}
	}
	diff.toRemove = replaced
}

// subtractRows returns the rows that are not in others. It compares all columns.
func subtractRows(rows, others []model.Row) []model.Row {
	inOthers := map[string]bool{}
	for _, row := range others {
		inOthers[row.String()] = true
	}

	var rest []model.Row
	for _, row := range rows {
		if !inOthers[row.String()] {
			rest = append(rest, row)
		}
	}
	return rest
}

// recordChanges calls record with the numbers of rows that the repair will remove and add, and with those rows as an
// SQL script.
func (tx *repairTx) recordChanges(record recordFunc) error {
	script, err := tx.script()
	if err != nil {
		return err
	}
	return record(tx.RepairCounts, script)
}
