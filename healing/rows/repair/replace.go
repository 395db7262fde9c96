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

// maxParted is how often ranges are parted into single rows: others may be written to them
// before they are sent.
const maxParted = 3

// replace gives ranges the primary's rows: one by one where they are so large that an
// answer does not hold those of a range.
func (r *Repair) replace(ctx context.Context, ranges []model.TableRange) error {
	for left, parted := ranges, 0; len(left) > 0; {
		batch, err := r.c.Fetch(ctx, left)
		if errors.Is(err, model.ErrChunkTooLarge) && parted < maxParted {
			parted++
			if left, err = r.parts(ctx, left); err == nil {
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
		if err := r.follow(ctx, batch.Position); err != nil {
			return err
		}
		r.o.Failpoint("repair.mending")
		done, err := r.o.Server.RepairRows(ctx, batch.Position, batch.Chunks, r.o.ExtraRows, r.keep)
		if errors.Is(err, mysql.ErrExtraRowConflict) {
			r.inTheWay, err = err, nil
		}
		if err != nil {
			return err
		}
		r.o.Failpoint("repair.mended")
		r.out.Removed, r.out.Added = r.out.Removed+done.Removed, r.out.Added+done.Added
		left, parted = left[batch.RangesDone:], 0
	}
	return nil
}

// parts returns the single rows of ranges that differ.
func (r *Repair) parts(ctx context.Context, ranges []model.TableRange) ([]model.TableRange, error) {
	found, _, err := r.c.CompareInChunks(ctx, ranges, 1)
	if err == nil && len(found) > r.o.MaxRows {
		err = r.tooMuch()
	}
	return compare.Ranges(found), err
}

func (r *Repair) tooMuch() error {
	return fmt.Errorf("more than %d rows differ (repair.max_rows)", r.o.MaxRows)
}

// follow has the replica stand at a position.
func (r *Repair) follow(ctx context.Context, position string) error {
	return r.o.ApplyUntil(ctx, r.o.Channel, position, r.o.StallTimeout)
}

// keep writes down what is about to be replaced, where that is not too much.
func (r *Repair) keep(rows mysql.RepairCounts, text string) error {
	if max(r.out.Removed+rows.Removed, r.out.Added+rows.Added) > r.o.MaxRows {
		return r.tooMuch()
	}
	if text == "" {
		return nil
	}
	f, err := r.o.StagingArea.OpenReplacedRows(r.o.Rebuild)
	if err != nil {
		return err
	}
	r.out.File = f.Name()
	if st, failed := f.Stat(); failed == nil && st.Size() == 0 {
		text = mysql.RepairLogHeader + text
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Sync(), f.Close())
}
