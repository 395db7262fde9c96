package archiver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"time"

	"resilver/healing/backup"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

// maxSegmentBytes ends a segment at the next transaction. A backlog is then stored in steps that survive an interruption.
const maxSegmentBytes = 64 << 20

var errReusedGTID = errors.New("a GTID was used twice or out of order, which gtid_strict_mode=ON prevents")

// lackError means that this node's binary logs cannot supply the next transactions. Another node's may.
type lackError struct {
	err     error
	damaged bool // they may be there, but cannot be read
	// fix is set only if no other node's logs can help. It says how to remove the cause.
	fix string
}

func (e *lackError) Error() string { return e.err.Error() }
func (e *lackError) Unwrap() error { return e.err }

func lacks(format string, args ...any) error { return &lackError{err: fmt.Errorf(format, args...)} }

// cursor is where this node's logs continue after a segment that this process has written.
type cursor struct {
	after        string // the name of that segment's object, which is unique
	next         rowlog.Position
	last         binlog.Fingerprint // of the transaction before next
	selectedUpTo map[uint32]uint64  // see [collector]
	gapless      gtidset.Set        // see [holeCheck]
}

// continues reports whether the timeline still ends at the cursor, and the logs have not been replaced.
func (c cursor) continues(timeline *backup.Timeline, logs binlog.Logs) bool {
	return timeline.Last.Archive != nil && timeline.Last.Archive.Name == c.after && c.isIn(logs)
}

// isIn reports whether the cursor is set, and the logs still have the transaction before it.
func (c cursor) isIn(logs binlog.Logs) bool {
	if c.next.File == "" {
		return false
	}
	matches, _, _ := logs.Matches(c.last)
	return matches
}

// collector selects the transactions of the next segment while the logs are scanned.
type collector struct {
	archived, target gtidset.Set
	clock            commitClock

	// anchored means that no transaction can be missing between the archive's end and the scan. A MariaDB that was set up
	// from a dump does not list what precedes its first log, so the start of that log proves nothing.
	anchored bool
	// unlogged are the transactions that the server has, but that are in none of its logs.
	unlogged gtidset.Set
	// skipsReplicated means that it does not log what it replicates, which leaves holes in the middle of a log.
	skipsReplicated bool
	resumed         bool // the scan began where the last segment ended

	// MariaDB's sequence numbers must grow within each domain, or no set could say what a backup has. selectedUpTo has the
	// last one that this scan, or those that it resumes, has selected. passedEnd has the domains in which this scan is past
	// the archive's end; that differs, because servers can log the domains in different orders.
	selectedUpTo map[uint32]uint64
	passedEnd    map[uint32]bool

	selection binlog.Selection
	selected  gtidset.Builder
	segment   backup.Segment
	last      binlog.Scanned // the last selected one
	holeCheck

	postponed      bool // a transaction beyond the target has been skipped
	skippedEarlier bool // a later one has been selected
	checkedAt      int  // selection.Count when the target was last found not to be reached
}

func (c *collector) after() gtidset.Set { return c.archived.Union(c.selected.Set()) }

// enterFile fails if a wanted transaction precedes a log, but has not been found.
func (c *collector) enterFile(previous gtidset.Set) error {
	after := c.after()
	mayStop := !c.afterOldHole || previous.Reaches(c.archived)
	if after.Reaches(c.target) && !c.resumed && mayStop {
		return binlog.ErrStopScan
	}
	if !after.Reaches(wantedOf(previous, c.target)) {
		return c.notFound(wantedOf(previous, c.target))
	}
	if mayStop && !c.skipsWanted() {
		if err := c.confirm(); err != nil {
			return err
		}
	}
	c.anchored = c.anchored || !previous.IsEmpty()
	for _, gtid := range previous.MariaDB() {
		c.notePassed(gtid)
	}
	return nil
}

// wantedOf returns the part of set that matters for reaching target. On MySQL that leaves out errant transactions, and on
// MariaDB deleted domains.
func wantedOf(set, target gtidset.Set) gtidset.Set {
	if len(set.MariaDB()) > 0 {
		return set.InDomainsOf(target)
	}
	return set.Intersect(target)
}

func (c *collector) visit(t binlog.Scanned) error {
	switch {
	case t.GTID.IsMariaDB() && c.isOutOfOrder(t.GTID):
		// The replicas have the same GTIDs, and might not notice their order.
		return &lackError{
			err: fmt.Errorf("%w: %s", errReusedGTID, t.GTID),
			fix: "give each external source its own gtid_domain_id, and set gtid_strict_mode=ON",
		}
	case c.archived.HasReached(t.GTID):
		if c.afterOldHole && c.selection.Count > 0 && !c.start.HasReached(t.GTID) {
			return &oldHoleError{missing: c.first, archived: t.GTID}
		}
		c.anchored = true
		if t.GTID.IsMariaDB() {
			c.notePassed(t.GTID.MariaDB())
		}
		return nil
	case !c.target.HasReached(t.GTID):
		return c.postpone()
	case (!c.anchored || c.skipsReplicated) && t.GTID.IsMariaDB() && !c.isNextInDomain(t.GTID.MariaDB()):
		return lacks("the transactions before %s are in no binary log", t.GTID)
	}

	c.anchored = true
	if err := c.enterSampleOf(t.GTID); err != nil {
		return err
	}
	c.add(t)
	return c.stopIfFull()
}

// isOutOfOrder reports whether a MariaDB transaction follows a later one of its domain, without being in the archive.
func (c *collector) isOutOfOrder(gtid gtidset.GTID) bool {
	domain := gtid.MariaDB().Domain
	if last, selected := c.selectedUpTo[domain]; selected {
		return gtid.MariaDB().Sequence <= last
	}
	return c.passedEnd[domain] && c.archived.HasReached(gtid) && !c.archived.Contains(gtid)
}

func (c *collector) notePassed(gtid gtidset.MariaDBGTID) {
	if last, _ := c.archived.LastInDomain(gtid.Domain); gtid.Sequence >= last {
		c.passedEnd[gtid.Domain] = true
	}
}

func (c *collector) isNextInDomain(gtid gtidset.MariaDBGTID) bool {
	last, _ := c.after().LastInDomain(gtid.Domain)
	return gtid.Sequence == last+1
}

// postpone leaves a transaction to a later segment. Wanted ones may still follow, because servers can log concurrent
// commits in different orders.
func (c *collector) postpone() error {
	if c.postponed && c.checkedAt == c.selection.Count {
		return nil
	}

	c.postponed, c.checkedAt = true, c.selection.Count
	if c.after().Reaches(c.target) {
		return binlog.ErrStopScan
	}
	return nil
}

func (c *collector) add(t binlog.Scanned) {
	if c.selection.Count == 0 {
		c.first = t.GTID
	}
	c.selection.Add(t)
	c.selected.Add(t.GTID)
	c.last = t
	if t.GTID.IsMariaDB() {
		c.selectedUpTo[t.GTID.MariaDB().Domain] = t.GTID.MariaDB().Sequence
	}
	if t.CreatesTemporaryTable {
		c.segment.TemporaryTables = true
	}
	c.skippedEarlier = c.postponed

	second := c.clock.timeOf(t.GTID, t.Time).Unix()
	if n := len(c.segment.Commits); n == 0 || c.segment.Commits[n-1].Second != second {
		c.segment.Commits = append(c.segment.Commits, backup.Commits{Second: second})
	}
	c.segment.Commits[len(c.segment.Commits)-1].Count++
}

// scan selects transactions until the segment is full or reaches the target. Otherwise it returns an error. In either
// case it may have selected more than may be stored; see [collector.collect].
func (c *collector) scan(ctx context.Context, logs binlog.Logs, from cursor) error {
	// A GTID that is out of order does not advance the target. It is looked for if that takes no search.
	c.resumed = from.next.File != ""
	if c.archived.Reaches(c.target) && (!c.resumed || c.target.Subset(c.archived)) {
		return nil
	}
	c.selectedUpTo, c.passedEnd = map[uint32]uint64{}, map[uint32]bool{}
	maps.Copy(c.selectedUpTo, from.selectedUpTo)

	if missing := c.unlogged.Intersect(c.target); !c.archived.Reaches(missing) {
		return lacks("some of %s have been purged, or were never logged", missing.Subtract(c.archived))
	}

	start, found := from.next, c.resumed
	c.anchored = c.resumed
	var err error
	if !found {
		start, found, err = logs.NewestAfter(ctx, func(previous gtidset.Set) bool { return c.archived.Reaches(wantedOf(previous, c.target)) })
	}
	if err == nil && !found {
		return lacks("the binary logs with the transactions after %s have been purged", c.archived)
	}
	if err == nil {
		err = logs.Scan(ctx, start, binlog.Visitor{File: c.enterFile, Transaction: c.visit})
	}

	_, lacking := errors.AsType[*lackError](err)
	_, afterHole := errors.AsType[*oldHoleError](err)
	switch {
	case lacking, afterHole, ctx.Err() != nil, isAccessError(err):
		return err
	case err != nil:
		return &lackError{err: err, damaged: !errors.Is(err, fs.ErrNotExist)}
	case !c.isFull() && !c.after().Reaches(c.target):
		return c.notFound(c.target)
	}
	return nil
}

// isAccessError reports whether a log that could not be read may be readable later.
func isAccessError(err error) bool {
	return errors.Is(err, rowlog.ErrEncrypted) || errors.Is(err, fs.ErrPermission)
}

// appendUpTo adds segments from this node's logs until the timeline has the last of samples. checkpoint is nil on a
// replica.
func (a *Archiver) appendUpTo(ctx context.Context, self state.Observation, samples []sample, checkpoint *backup.Checkpoint) error {
	for {
		reached, err := a.appendSegment(ctx, self, samples, checkpoint)
		if errors.Is(err, fs.ErrExist) {
			return a.timeline.Refresh(ctx) // the next round checks whether this node can continue from there
		}
		if err != nil || reached {
			return err
		}
	}
}

// appendSegment adds one segment. If the logs end early, it stores what precedes the first missing transaction, and
// fails at the next call. If it finds a hole in the timeline, it stores nothing, and the timeline's Damage says so.
func (a *Archiver) appendSegment(ctx context.Context, self state.Observation, samples []sample, checkpoint *backup.Checkpoint) (reached bool, err error) {
	logs, err := a.opts.Logs()
	if err != nil {
		return false, err
	}
	previous, target := a.timeline.Last, samples[len(samples)-1]
	c := &collector{archived: previous.After, target: target.executed, clock: commitClock{samples, previous.Until.Time}, skipsReplicated: !self.LogUpdates}
	c.holeCheck = holeCheck{samples: samples, segmentBytes: a.segmentBytes, afterOldHole: previous.MayFollowHole(), start: a.timeline.Start}
	if err := gtidset.ParseAll(gtidset.Texts{&c.unlogged: self.Purged, &c.executed: self.Executed}); err != nil {
		return false, err
	}

	if !a.cursor.continues(a.timeline, logs) {
		a.cursor = cursor{}
	}
	if err := a.checkIncident(ctx, logs, c.archived, a.cursor); err != nil {
		return false, err
	}
	err = c.collect(ctx, logs, a.cursor)
	if hole, found := errors.AsType[*oldHoleError](err); found {
		return true, a.timeline.RecordHole(ctx, hole.missing, hole.archived)
	}
	if err != nil {
		if ctx.Err() == nil && a.cursor.next.File != "" && !errors.Is(err, errReusedGTID) {
			a.cursor = cursor{}
			return false, nil // search the logs before concluding anything
		}
		return false, err
	}

	segment := c.segment
	segment.Node, segment.After, segment.Gapless = a.opts.Node, c.after(), true
	segment.Transactions, segment.Bytes = c.selection.Count, c.selection.Bytes
	segment.Until = state.StampOf(later(previous.Until.Time, c.clock.earliest.Truncate(time.Second)))

	next := a.cursor
	segment.Checkpoint = previous.Checkpoint
	if c.selection.Count > 0 {
		if next, err = c.cursor(); err != nil {
			return false, err
		}
		if checkpoint != nil {
			segment.Checkpoint = &backup.Checkpoint{Node: checkpoint.Node, PrimarySince: checkpoint.PrimarySince, Transaction: next.last}
		}
	}

	// The time after the last transaction is restorable only if no write went unlogged in it.
	reached = segment.After.Reaches(target.executed) && a.checkIncident(ctx, logs, segment.After, next) == nil
	if reached {
		segment.Until = state.StampOf(later(segment.Until.Time, target.until))
	}

	err = a.timeline.Append(ctx, segment, func(w io.Writer) error {
		if err := c.selection.Write(w); err != nil || c.selection.Count == 0 {
			return err
		}
		if unchanged, _, err := logs.Matches(next.last); !unchanged {
			return errors.Join(errors.New("the binary logs were purged or reset while they were copied"), err)
		}
		return nil
	})
	if err != nil {
		return false, err
	}

	next.after = a.timeline.Last.Archive.Name
	a.cursor = next
	if segment.TemporaryTables {
		a.temporaryTablesAt = time.Now()
	}
	return reached, nil
}

// cursor returns where the scan for the next segment can begin. Its position is zero if this scan has skipped a transaction
// that precedes a selected one.
func (c *collector) cursor() (next cursor, err error) {
	if !c.skippedEarlier {
		next.next, next.selectedUpTo, next.gapless = c.last.End(), c.selectedUpTo, c.gapless
	}
	next.last, err = c.last.Fingerprint()
	return next, err
}
