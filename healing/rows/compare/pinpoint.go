package compare

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// A range that differs may have been written to between the look at the primary and the one
// here, and on MySQL a snapshot may be a transaction ahead of its position. It does differ
// where so many looks in a row found the same on either side, with pauses in between that
// grow by so much.
const (
	readsToConfirm   = 4
	maxConfirmReads  = 20
	confirmPauseStep = 100 * time.Millisecond
)

// maxRangesToSplit is how many ranges are parted into smaller ones: where more differ, the rows that
// do hardly lie apart.
const maxRangesToSplit = 500

// Pinpoint returns the small ranges that do differ within those that were found to, and those
// that were written to at each look, of which nothing can be said.
func (c *Comparison) Pinpoint(ctx context.Context, found []Difference) (differ []Difference, busy []model.TableRange, err error) {
	if found, err = c.recheckWhileShrinking(ctx, found); err != nil {
		return nil, nil, err
	}
	if found, err = c.narrow(ctx, found); err != nil {
		return nil, nil, err
	}
	if found, err = c.dismissHot(ctx, found); err != nil {
		return nil, nil, err
	}
	differ, left, err := c.confirm(ctx, found)
	if err != nil || len(left) == 0 || len(left) > maxRangesToSplit {
		return differ, Ranges(left), err
	}
	if left, _, err = c.CompareInChunks(ctx, Ranges(left), 1); err != nil { // a single row has quiet moments
		return nil, nil, err
	}
	more, left, err := c.confirm(ctx, left)
	return append(differ, more...), Ranges(left), err
}

// narrow looks for small ranges within those that differ. Where most of the smallest differ
// too, rows lie side by side that do, and those would be many.
func (c *Comparison) narrow(ctx context.Context, found []Difference) ([]Difference, error) {
	found, _, err := c.CompareInChunks(ctx, Ranges(found), 200)
	if err != nil || len(found) > maxRangesToSplit {
		return found, err
	}
	finest, looked, err := c.CompareInChunks(ctx, Ranges(found), 10)
	if 2*len(finest) > looked {
		return found, err
	}
	return finest, err
}

// recheckWhileShrinking reads ranges again as they are, for as long as that leaves fewer: where a client writes
// all over a table, something in most of them has changed between two looks, and in few of
// those between the next two.
func (c *Comparison) recheckWhileShrinking(ctx context.Context, found []Difference) ([]Difference, error) {
	for before := 2 * len(found); len(found) > 0 && 4*len(found) < 3*before; {
		before = len(found)
		var err error
		if found, err = c.compareOnce(ctx, Ranges(found)); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// Recheck is Pinpoint for ranges that were found to differ some time ago.
func (c *Comparison) Recheck(ctx context.Context, walks []model.TableRange) (differ []Difference, busy []model.TableRange, err error) {
	found, err := c.compareOnce(ctx, walks)
	if err != nil {
		return nil, nil, err
	}
	return c.Pinpoint(ctx, found)
}

// confirm looks again and again at the same ranges.
func (c *Comparison) confirm(ctx context.Context, found []Difference) (differ, left []Difference, err error) {
	alike, last := map[string]int{}, map[string]Difference{} // looks in a row, and the last
	for i := range found {
		last[found[i].rangeID()] = found[i]
	}
	for try := 1; try < maxConfirmReads && len(found) > 0; try++ {
		if err := retry.Wait(ctx, time.Duration(min(try, 10))*confirmPauseStep); err != nil {
			return nil, nil, err
		}
		again, err := c.compareWhileSampling(ctx, found)
		if err != nil {
			return nil, nil, err
		}
		found = found[:0]
		for _, d := range again {
			place := d.rangeID()
			if was := last[place]; d.Primary.Equal(was.Primary) && d.Local.Equal(was.Local) { // nobody has written
				alike[place]++
			} else {
				alike[place] = 0
			}
			if last[place] = d; alike[place] < readsToConfirm-1 {
				found = append(found, d)
			} else {
				differ = append(differ, d)
			}
		}
	}
	return differ, found, nil
}

// compareOnce is Parts for ranges as they are.
func (c *Comparison) compareOnce(ctx context.Context, walks []model.TableRange) ([]Difference, error) {
	out, _, err := c.CompareInChunks(ctx, walks, 0)
	return out, err
}

// CompareInChunks compares ranges once, in parts of so many rows at most, or 0: as they are. It returns
// those that differ, and how many there are.
func (c *Comparison) CompareInChunks(ctx context.Context, walks []model.TableRange, rows int) (out []Difference, looked int, err error) {
	walks = slices.Clone(walks)
	for i := range walks {
		walks[i].SingleChunk = walks[i].SingleChunk && rows == 0
	}
	o := c.opts
	o.OnProgress, o.Since, o.Prefetch = nil, time.Time{}, false
	o.OnDifference = func(_ context.Context, some []Difference) error { out = append(out, some...); return nil }
	one := New(o)
	one.maxRows, one.window.step = rows, c.window.step
	err = one.CompareRanges(ctx, walks, time.Time{})
	return out, one.summary.Chunks, err
}

// rangeID tells the range from all others.
func (d *Difference) rangeID() string {
	return d.Primary.String() + "\x00" + keyText(d.Primary.After) + "\x00" + keyText(d.Primary.Upto)
}

func keyText(k model.Key) (out string) {
	for _, v := range k {
		out += v + "\x01"
	}
	return out
}

// Ranges are the ranges of differences.
func Ranges(found []Difference) (out []model.TableRange) {
	for i := range found {
		out = append(out, found[i].Range())
	}
	return out
}
