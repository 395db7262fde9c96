package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// maxSplits is how often in a row ranges are split into single rows. Clients may insert more rows into them before they
// are fetched.
const maxSplits = 3

// replace overwrites the local rows in ranges with the primary's. If a range is too large for one response of the
// primary, it splits the remaining ranges into their differing rows, and fetches those.
func (r *Repair) replace(ctx context.Context, ranges []model.TableRange) error {
	splits := 0
	for len(ranges) > 0 {
		batch, err := r.comparison.Fetch(ctx, ranges)
		if errors.Is(err, model.ErrChunkTooLarge) && splits < maxSplits {
			splits++
			if ranges, err = r.splitIntoRows(ctx, ranges); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return err
		}

		if err := r.checkResponse(batch, ranges); err != nil {
			return err
		}
		if err := r.writeBatch(ctx, batch); err != nil {
			return err
		}
		ranges = ranges[batch.RangesDone:]
		splits = 0
	}
	return nil
}

// checkResponse returns an error unless the primary's response has rows for the requested ranges, and for no others. It
// also adds the size of the response to r.bytes.
func (r *Repair) checkResponse(batch model.Checksums, requested []model.TableRange) error {
	for _, chunk := range batch.Chunks {
		r.bytes += int64(chunk.Size())
		if chunk.Rows > 0 && len(chunk.Data) == 0 {
			return fmt.Errorf("the primary sent a checksum of %s without its rows", chunk.TableName)
		}

		sameRange := func(want model.TableRange) bool {
			return want.TableName == chunk.TableName && slices.Equal(want.After, chunk.After) && slices.Equal(want.Upto, chunk.Upto)
		}
		if !slices.ContainsFunc(requested, sameRange) {
			return fmt.Errorf("the primary sent rows of %s that were not requested", chunk.TableName)
		}
	}

	if batch.RangesDone == 0 || batch.RangesDone > len(requested) {
		return fmt.Errorf("the primary returned results for %d ranges, but %d were requested", batch.RangesDone, len(requested))
	}
	return nil
}

// writeBatch lets the replica apply up to the position of the primary's response, stops it there, and writes the
// response's rows. If a row conflicts with one that only the replica has, the error is stored in r.conflict instead of
// being returned, so that the other ranges are still repaired.
func (r *Repair) writeBatch(ctx context.Context, batch model.Checksums) error {
	if err := r.applyUntil(ctx, batch.Position); err != nil {
		return err
	}

	r.opts.Failpoint("repair.mending")
	counts, err := r.opts.Server.RepairRows(ctx, batch.Position, batch.Chunks, r.opts.ExtraRows, r.saveOldRows)
	if errors.Is(err, mysql.ErrExtraRowConflict) {
		r.conflict = err
	} else if err != nil {
		return err
	}
	r.opts.Failpoint("repair.mended")

	r.summary.Removed += counts.Removed
	r.summary.Added += counts.Added
	return nil
}

// splitIntoRows compares the ranges with the primary's row by row, and returns one small key range for each row that
// differs. It fails if there are more than Options.MaxRows.
func (r *Repair) splitIntoRows(ctx context.Context, ranges []model.TableRange) ([]model.TableRange, error) {
	found, _, err := r.comparison.CompareInChunks(ctx, ranges, 1)
	if err == nil && len(found) > r.opts.MaxRows {
		err = r.errTooManyRows()
	}
	return compare.Ranges(found), err
}

func (r *Repair) errTooManyRows() error {
	return fmt.Errorf("more than %d rows differ (repair.max_rows)", r.opts.MaxRows)
}

// applyUntil lets the replica apply transactions up to a GTID position, and stops the applier there.
func (r *Repair) applyUntil(ctx context.Context, position string) error {
	return r.opts.ApplyUntil(ctx, r.opts.Channel, position, r.opts.StallTimeout)
}

// saveOldRows appends statements, which contain the rows that are about to be replaced, to the repair's backup file and
// syncs it. It fails if the rows in counts would take the repair over its limit, the configuration key repair.max_rows.
func (r *Repair) saveOldRows(counts mysql.RepairCounts, statements string) error {
	if max(r.summary.Removed+counts.Removed, r.summary.Added+counts.Added) > r.opts.MaxRows {
		return r.errTooManyRows()
	}
	if statements == "" {
		return nil
	}

	file, err := r.opts.StagingArea.OpenReplacedRows(r.opts.Rebuild)
	if err != nil {
		return err
	}
	r.summary.File = file.Name()
	if info, err := file.Stat(); err == nil && info.Size() == 0 {
		statements = mysql.RepairLogHeader + statements
	}

	_, err = file.WriteString(statements)
	return errors.Join(err, file.Sync(), file.Close())
}
