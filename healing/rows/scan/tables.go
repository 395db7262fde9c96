package scan

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// compare goes along tables, and notes which ranges differ.
func (s *Scanner) compare(ctx context.Context, primary string, todo []*tableState) error {
	set := s.o.Settings()
	if todo[0].fails > 0 { // alone, so that its error is known to be its own
		todo = todo[:1]
	}
	walks := make([]model.TableRange, len(todo))
	s.mu.Lock()
	for i, t := range todo {
		if t.After == nil {
			t.Began, t.partly = state.StampOf(time.Now()), ""
		}
		walks[i] = model.TableRange{TableName: t.TableName, After: t.After}
	}
	s.mu.Unlock()
	var c *compare.Comparison
	c = compare.New(s.comparing(set, primary, compare.Options{
		Since: s.since(todo), Prefetch: s.hurry(set.Interval),
		OnDifference: func(ctx context.Context, found []compare.Difference) error { return s.found(ctx, c, found) },
		OnProgress: func(ctx context.Context, left []model.TableRange, batch model.Checksums) error {
			err := s.went(todo, left, batch)
			if done := len(todo) - len(left); err == nil && s.needRepair(todo[done-batch.RangesDone:done]) {
				err = errOvertaken
			}
			if err == nil {
				err = s.rest(ctx, primary, batch)
			}
			if err != nil {
				err = &interruption{err}
			}
			return err
		},
	}))
	err := c.CompareRanges(ctx, walks, time.Time{})
	_, interrupted := errors.AsType[*interruption](err)
	_, heldUp := errors.AsType[*compare.BlockedError](err)
	switch {
	case errors.Is(err, errOvertaken):
		return nil
	case err == nil || interrupted || heldUp || errors.Is(err, model.ErrNotPrimary) || errors.Is(err, mysql.ErrDenied) || ctx.Err() != nil:
		return err
	}
	return s.failed(todo, err)
}

// maxFails is how often a table is tried in a row. Sessions that began before a right was given
// do not have it, at the primary either.
const maxFails = 4

// failed notes a table that was not compared. After some times in a row it is left alone for a
// while, so that it does not keep others from being compared.
func (s *Scanner) failed(todo []*tableState, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.IndexFunc(todo, func(t *tableState) bool { return !t.Began.IsZero() })
	if at < 0 {
		return err
	}
	t := todo[at]
	if errors.Is(err, model.ErrPrimaryKeyChanged) { // it was altered: from its beginning
		t.After = nil
	}
	if t.fails++; t.fails < maxFails {
		return err
	}
	s.o.Logger.Warn("cannot scan a table", "table", t.String(), "error", err)
	t.fails, t.Failed, t.DeferredSince = 0, err.Error(), state.StampOf(time.Now())
	for _, r := range s.asked {
		delete(r.left, t.TableName)
	}
	return nil
}

// since is when the last of these comparisons began: what the primary has read for others from
// then on is as good.
func (s *Scanner) since(todo []*tableState) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.MaxFunc(todo, func(a, b *tableState) int { return a.Began.Compare(b.Began.Time) }).Began.Time
}

// errOvertaken interrupts a comparison for more urgent work. The comparison continues later from where it stopped.
var errOvertaken = errors.New("other work is more urgent")

// comparing are the options of all comparisons with the primary.
func (s *Scanner) comparing(set Settings, primary string, o compare.Options) compare.Options {
	o.Primary, o.Mode, o.MaxLag, o.Timeout, o.Logger = primary, state.TriggerScan, set.MaxLag, min(set.StallTimeout, patience), s.o.Logger
	o.QueryPrimary = func(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error) {
		order.RequirePrimary, order.Urgent = true, s.urgent()
		return s.o.FetchChecksums(ctx, primary, order)
	}
	if o.SyncTo == nil { // the applier runs
		o.AllowAhead, o.SyncTo = true, compare.LiveReplica{Server: s.o.Server, Idle: s.o.Idle, StallTimeout: func() time.Duration { return patience }}.WaitForPosition
		o.Checksums, o.Sample = s.o.Server.ChecksumChunks, s.o.Server.SampleChunks
	}
	o.Lags = func() map[string]float64 { return s.o.Cluster.View().Lags("", s.o.MaxReportAge) }
	return o
}

// patience is how long it waits within a table before it lets go of it for a while.
const patience = 30 * time.Second

// went notes how far the comparison came; an error ends it.
func (s *Scanner) went(todo []*tableState, left []model.TableRange, batch model.Checksums) error {
	if s.goneOn(todo, left, batch); time.Since(s.saved) < saveEvery {
		return nil
	}
	return s.save()
}

func (s *Scanner) goneOn(todo []*tableState, left []model.TableRange, batch model.Checksums) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := len(todo) - len(left)
	for _, t := range todo[:at] {
		if !t.Began.IsZero() {
			s.through(t, &batch)
		}
	}
	if s.now.done += batch.Bytes; len(left) > 0 {
		todo[at].After, s.now.table = left[0].After, left[0].String()
	}
}

const (
	notToItsEnd  = "the primary did not finish reading the table"
	otherColumns = "the table is missing on the replica, or its columns differ from the primary's"
)

// through ends the comparison of a table. One whose end the primary has not read is not equal
// for that: it was dropped, or is left out.
func (s *Scanner) through(t *tableState, last *model.Checksums) {
	for _, d := range s.is.Differences {
		if d.TableName == t.TableName && !d.Pass.Equal(t.Began.Time) { // it was not found again
			d.CheckedAt = state.Stamp{}
		}
	}
	t.VerifiedAt, t.Began, t.After, t.SkipReason = t.Began, state.Stamp{}, nil, notToItsEnd
	if slices.ContainsFunc(last.Chunks, func(c model.Chunk) bool { return c.TableName == t.TableName && c.Upto == nil }) {
		t.SkipReason = ""
	}
	if t.other {
		t.SkipReason, t.other = otherColumns, false
	}
	unread := t.SkipReason != ""
	for _, o := range last.Skipped {
		if o.Table == t.String() {
			t.SkipReason, unread = o.Reason, false
		}
	}
	t.fails, t.Failed, t.DeferredSince = 0, "", state.Stamp{}
	if s.unproven != nil && slices.Contains(s.unproven.Tables, t.TableName) { // whose rows are all to be compared
		if unread { // it may be gone, or another one by now
			t.partly, s.heard = t.SkipReason, time.Time{}
		}
		if t.Failed = t.partly; t.Failed != "" {
			t.DeferredSince = state.StampOf(time.Now())
		}
		// The repair may have removed rows that were repaired before, and only those are left alone.
		maps.DeleteFunc(s.is.Repaired, func(_ string, m repairedRow) bool { return m.Table == t.TableName })
	}
	s.now.todo--
	for _, r := range s.asked {
		if !t.VerifiedAt.Before(r.at.Time) {
			delete(r.left, t.TableName)
		}
	}
}
