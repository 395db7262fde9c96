package archiver

import (
	"context"
	"errors"
	"fmt"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
)

// holeCheck is the part of a [collector] that keeps a segment from passing a missing transaction.
//
// A log does not show where a transaction is missing, and GTIDs need not be logged in order. So the selected transactions
// are confirmed only when they add up to a state that a server really had: a sample, or what precedes one of its logs.
type holeCheck struct {
	samples  []sample    // the first is the oldest that has all selected transactions
	passed   gtidset.Set // the sample before that
	executed gtidset.Set // what this node's server has

	confirmed int         // how many of the selected transactions follow no hole
	gapless   gtidset.Set // what this scan, or those that it resumes, has confirmed
	hasHole   bool        // the server has a wanted transaction that the scan has passed without finding it
	// fullAt is the number of transactions that fill the segment, or 0 until that is known. The scan continues beyond them
	// until they are confirmed.
	fullAt       int
	segmentBytes int64

	// afterOldHole means that 0.6 may have left a hole after start, the timeline's start.
	afterOldHole bool
	start        gtidset.Set
	first        gtidset.GTID // the first selected transaction
}

// oldHoleError means that the archive has a transaction that follows one that it lacks.
type oldHoleError struct{ missing, archived gtidset.GTID }

func (e *oldHoleError) Error() string {
	return fmt.Sprintf("the archive has %s, but lacks the earlier %s", e.archived, e.missing)
}

// collect selects the transactions of the next segment. If the scan fails after some that can be stored, it selects those
// and returns nil.
func (c *collector) collect(ctx context.Context, logs binlog.Logs, from cursor) error {
	c.gapless = from.gapless
	unused := *c
	err := c.scan(ctx, logs, from)
	if _, afterHole := errors.AsType[*oldHoleError](err); afterHole {
		return err
	}

	// A scan that fails at a known place, such as a damaged event, has found what precedes that.
	if after := c.after(); after.Reaches(c.target) || err != nil && !c.hasHole && !c.skipsWanted() && after.Reaches(c.passed) {
		_ = c.confirm()
	}
	count := c.confirmed
	if c.isFull() {
		count = c.fullAt
	}
	switch count {
	case 0:
		return err
	case c.selection.Count:
		return nil
	}

	// A second scan is cheaper than remembering each transaction of the first.
	unused.gapless, unused.confirmed, unused.fullAt = c.gapless, count, count
	*c = unused
	if err := c.scan(ctx, logs, from); err != nil || c.selection.Count == count {
		return err
	}
	return errors.New("the binary logs changed while they were read")
}

// confirm notes that no transaction is missing before any selected one. It ends the scan if the segment is full.
func (c *collector) confirm() error {
	c.confirmed, c.gapless = max(c.confirmed, c.selection.Count), c.gapless.Union(c.after())
	if c.isFull() {
		return binlog.ErrStopScan
	}
	return nil
}

// isFull reports whether enough transactions for a segment are selected and confirmed.
func (c *collector) isFull() bool {
	return c.fullAt > 0 && min(c.selection.Count, c.confirmed) >= c.fullAt
}

// stopIfFull ends the scan if the transaction that was just selected completes the segment.
func (c *collector) stopIfFull() error {
	if c.fullAt == 0 && c.selection.Bytes >= c.segmentBytes {
		c.fullAt = c.selection.Count
		if c.gapless.Reaches(c.after()) {
			return c.confirm()
		}
	}
	if c.isFull() {
		return binlog.ErrStopScan
	}
	return nil
}

// enterSampleOf is called before a transaction is selected. If that is the first of a later sample, and the current sample
// is complete, it confirms the selection.
func (c *collector) enterSampleOf(gtid gtidset.GTID) (err error) {
	if current := c.samples[0].executed; !current.HasReached(gtid) && c.after().Reaches(current) {
		err = c.confirm()
	}
	for len(c.samples) > 1 && !c.samples[0].executed.HasReached(gtid) {
		c.passed, c.samples = c.samples[0].executed, c.samples[1:]
	}
	return err
}

// skipsWanted reports whether a wanted MySQL transaction is still missing although a later one of its source is selected.
func (c *collector) skipsWanted() bool {
	return !c.archived.Reaches(c.selected.Set().Skipped().Intersect(c.target))
}

// notFound returns the error for a scan that should have found all of wanted by now. That is no hole on a replica that
// has yet to apply the rest.
func (c *collector) notFound(wanted gtidset.Set) error {
	after := c.after()
	c.hasHole = !after.Reaches(wantedOf(c.executed, wanted))
	return lacks("some of %s are in no binary log", wanted.Subtract(after))
}
