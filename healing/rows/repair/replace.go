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

// maxSplits is how often ranges are parted into single rows: others may be written to them
// before they are sent.
const maxSplits = 3

// replace gives ranges the primary's rows: one by one where they are so large that an
// answer does not hold those of a range.
func (r *Repair) replace(ctx context.Context, ranges []model.TableRange) error {
	for left, parted := ranges, 0; len(left) > 0; {
		batch, err := r.comparison.Fetch(ctx, left)
		if errors.Is(err, model.ErrChunkTooLarge) && parted < maxSplits {
			parted++
			if left, err = r.splitIntoRows(ctx, left); err == nil {
				continue
			}
		}
		if err != nil {
			return err
		}
		for _, c := range batch.Chunks {
			r.bytes += int64(c.Size())
			if c.Rows > 0 && len(c.Data) == 0 {
				return fmt.Errorf("fetch rows from the primary: %w", model.ErrOlderRelease)
			}
			asked := func(w model.TableRange) bool {
				return w.TableName == c.TableName && slices.Equal(w.After, c.After) && slices.Equal(w.Upto, c.Upto)
			}
			if !slices.ContainsFunc(left, asked) {
				return fmt.Errorf("the primary sent rows of %s that were not requested", c.TableName)
			}
		}
		if batch.RangesDone == 0 || batch.RangesDone > len(left) {
			return fmt.Errorf("the primary returned results for %d ranges, but %d were requested", batch.RangesDone, len(left))
		}
		if err := r.applyUntil(ctx, batch.Position); err != nil {
			return err
		}
		r.opts.Failpoint("repair.mending")
		done, err := r.opts.Server.RepairRows(ctx, batch.Position, batch.Chunks, r.opts.ExtraRows, r.saveOldRows)
		if errors.Is(err, mysql.ErrExtraRowConflict) {
			r.conflict, err = err, nil
		}
		if err != nil {
			return err
		}
		r.opts.Failpoint("repair.mended")
		r.summary.Removed, r.summary.Added = r.summary.Removed+done.Removed, r.summary.Added+done.Added
		left, parted = left[batch.RangesDone:], 0
	}
	return nil
}

// splitIntoRows returns the single rows of ranges that differ.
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

// applyUntil has the replica stand at a position.
func (r *Repair) applyUntil(ctx context.Context, position string) error {
	return r.opts.ApplyUntil(ctx, r.opts.Channel, position, r.opts.StallTimeout)
}

// saveOldRows writes down what is about to be replaced, where that is not too much.
func (r *Repair) saveOldRows(rows mysql.RepairCounts, text string) error {
	if max(r.summary.Removed+rows.Removed, r.summary.Added+rows.Added) > r.opts.MaxRows {
		return r.errTooManyRows()
	}
	if text == "" {
		return nil
	}
	f, err := r.opts.StagingArea.OpenReplacedRows(r.opts.Rebuild)
	if err != nil {
		return err
	}
	r.summary.File = f.Name()
	if st, failed := f.Stat(); failed == nil && st.Size() == 0 {
		text = mysql.RepairLogHeader + text
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Sync(), f.Close())
}
