package compare

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// A range can differ once because it was written between the reads on the two servers, and on MySQL because a snapshot
// can be one transaction ahead of its position. A difference is confirmed when readsToConfirm consecutive reads give the
// same checksums on each side. The pause between the reads grows by confirmPauseStep.
const (
	readsToConfirm   = 4
	maxConfirmReads  = 20
	confirmPauseStep = 100 * time.Millisecond
)

// maxRangesToSplit is the most ranges that are split further. If more differ, the rows are unlikely to be far apart.
const maxRangesToSplit = 500

// Pinpoint takes chunks whose checksums differed once, and compares them repeatedly and in smaller pieces. It returns
// the small ranges that really differ. It also returns the busy ranges: clients wrote to those during every read, so it
// is unknown whether they differ.
func (c *Comparison) Pinpoint(ctx context.Context, found []Difference) (differ, busy []Difference, err error) {
	if found, err = c.recheckUntilFewMatch(ctx, found); err != nil {
		return nil, nil, err
	}
	if found, err = c.narrow(ctx, found); err != nil {
		return nil, nil, err
	}
	if found, err = c.dismissHot(ctx, found); err != nil {
		return nil, nil, err
	}

	differ, undecided, err := c.confirm(ctx, found)
	if err != nil || len(undecided) == 0 || len(undecided) > maxRangesToSplit {
		return differ, undecided, err
	}

	// Even in a busy range, each single row is idle at times.
	if undecided, _, err = c.CompareInChunks(ctx, Ranges(undecided), 1); err != nil {
		return nil, nil, err
	}
	more, undecided, err := c.confirm(ctx, undecided)
	return append(differ, more...), undecided, err
}

// narrow compares the ranges again in chunks of 200 rows, then the differing ones in chunks of 10, and returns the
// small chunks that differ. It returns the differing 200-row chunks instead if there are too many of them to split. It
// also does so if most of the small chunks differ, because the rows are then adjacent, and the large chunks are far
// fewer.
func (c *Comparison) narrow(ctx context.Context, found []Difference) ([]Difference, error) {
	coarse, _, err := c.CompareInChunks(ctx, Ranges(found), 200)
	if err != nil || len(coarse) > maxRangesToSplit {
		return coarse, err
	}

	fine, compared, err := c.CompareInChunks(ctx, Ranges(coarse), 10)
	if 2*len(fine) > compared {
		return coarse, err
	}
	return fine, err
}

// recheckUntilFewMatch compares the ranges again, and returns those that still differ. It repeats this for as long as
// over a quarter of the ranges turn out equal each time. If clients write all over a table, many ranges differ once,
// but few of those differ twice.
func (c *Comparison) recheckUntilFewMatch(ctx context.Context, found []Difference) ([]Difference, error) {
	for len(found) > 0 {
		again, err := c.compareOnce(ctx, Ranges(found))
		if err != nil {
			return nil, err
		}
		if 4*len(again) >= 3*len(found) {
			return again, nil
		}
		found = again
	}
	return found, nil
}

// Recheck compares ranges that were found to differ some time ago, and returns the small parts of them that still
// differ. It also returns the busy ranges: clients wrote to those during every read, so it is unknown whether they
// differ.
func (c *Comparison) Recheck(ctx context.Context, ranges []model.TableRange) (differ, busy []Difference, err error) {
	found, err := c.compareOnce(ctx, ranges)
	if err != nil {
		return nil, nil, err
	}
	return c.Pinpoint(ctx, found)
}

// confirm compares the ranges repeatedly, with growing pauses, and drops those that match. confirmed are the ranges
// whose checksums stayed the same on each server for readsToConfirm reads in a row. undecided are those that were still
// changing after maxConfirmReads.
func (c *Comparison) confirm(ctx context.Context, found []Difference) (confirmed, undecided []Difference, err error) {
	unchangedReads := map[string]int{}
	previous := byRangeID(found)

	for read := 1; read < maxConfirmReads && len(found) > 0; read++ {
		if err := retry.Wait(ctx, time.Duration(min(read, 10))*confirmPauseStep); err != nil {
			return nil, nil, err
		}
		again, err := c.compareWhileSampling(ctx, found)
		if err != nil {
			return nil, nil, err
		}

		found = found[:0]
		var stable []Difference
		for _, d := range again {
			id := d.rangeID()
			if d.sameChecksums(previous[id]) {
				unchangedReads[id]++
			} else {
				unchangedReads[id] = 0
			}
			previous[id] = d

			if unchangedReads[id] < readsToConfirm-1 {
				found = append(found, d)
			} else {
				stable = append(stable, d)
			}
		}

		stable, changed, err := c.dismissUncommitted(ctx, stable)
		if err != nil {
			return nil, nil, err
		}
		confirmed = append(confirmed, stable...)
		found = append(found, changed...) // their next read differs from previous, which resets their count
	}
	return confirmed, found, nil
}

// compareOnce compares ranges without splitting them, and returns those that differ.
func (c *Comparison) compareOnce(ctx context.Context, ranges []model.TableRange) ([]Difference, error) {
	differ, _, err := c.CompareInChunks(ctx, ranges, 0)
	return differ, err
}

// CompareInChunks compares ranges once, in chunks of at most maxRows rows, or unsplit if that is 0. It returns the
// chunks that differ, and the number that it has compared. It does not call the callbacks in Options.
func (c *Comparison) CompareInChunks(ctx context.Context, ranges []model.TableRange, maxRows int) (differ []Difference, compared int, err error) {
	ranges = slices.Clone(ranges)
	for i := range ranges {
		ranges[i].SingleChunk = ranges[i].SingleChunk && maxRows == 0
	}

	opts := c.opts
	opts.OnProgress = nil
	opts.Since = time.Time{}
	opts.Prefetch = false
	opts.OnDifference = func(_ context.Context, found []Difference) error {
		differ = append(differ, found...)
		return nil
	}

	nested := New(opts)
	nested.maxRows = maxRows
	nested.window.step = c.window.step
	err = nested.CompareRanges(ctx, ranges, time.Time{})
	return differ, nested.summary.Chunks, err
}

// rangeID returns a map key for the difference's table and key range.
func (d *Difference) rangeID() string {
	return d.Primary.String() + "\x00" + encodeKey(d.Primary.After) + "\x00" + encodeKey(d.Primary.Upto)
}

// byRangeID indexes differences by their rangeID.
func byRangeID(found []Difference) map[string]Difference {
	index := map[string]Difference{}
	for i := range found {
		index[found[i].rangeID()] = found[i]
	}
	return index
}

// sameChecksums reports whether two reads of a range gave the same checksum on the primary, and the same one locally.
func (d *Difference) sameChecksums(other Difference) bool {
	return d.Primary.Equal(other.Primary) && d.Local.Equal(other.Local)
}

// encodeKey joins the values of a primary key into one string, for use in a map key.
func encodeKey(k model.Key) (out string) {
	for _, v := range k {
		out += v + "\x01"
	}
	return out
}

// Ranges returns the key ranges of differences.
func Ranges(found []Difference) (out []model.TableRange) {
	for i := range found {
		out = append(out, found[i].Range())
	}
	return out
}
