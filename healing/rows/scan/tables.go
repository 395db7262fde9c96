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

// compareTables goes along tables, and notes which ranges differ.
func (s *Scanner) compareTables(ctx context.Context, primary string, todo []*tableState) error {
	set := s.opts.Settings()
	if todo[0].consecutiveFailures > 0 { // alone, so that its error is known to be its own
		todo = todo[:1]
	}
	walks := make([]model.TableRange, len(todo))
	s.mu.Lock()
	for i, t := range todo {
		if t.After == nil {
			t.Began, t.incompleteReason = state.StampOf(time.Now()), ""
		}
		walks[i] = model.TableRange{TableName: t.TableName, After: t.After}
	}
	s.mu.Unlock()
	var c *compare.Comparison
	c = compare.New(s.compareOptions(set, primary, compare.Options{
		Since: s.latestStart(todo), Prefetch: s.inHurry(set.Interval),
		OnDifference: func(ctx context.Context, found []compare.Difference) error { return s.recordDifferences(ctx, c, found) },
		OnProgress: func(ctx context.Context, left []model.TableRange, batch model.Checksums) error {
			err := s.saveProgress(todo, left, batch)
			if done := len(todo) - len(left); err == nil && s.needRepair(todo[done-batch.RangesDone:done]) {
				err = errPreempted
			}
			if err == nil {
				err = s.pauseAfterBatch(ctx, primary, batch)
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
	case errors.Is(err, errPreempted):
		return nil
	case err == nil || interrupted || heldUp || errors.Is(err, model.ErrNotPrimary) || errors.Is(err, mysql.ErrDenied) || ctx.Err() != nil:
		return err
	}
	return s.recordFailure(todo, err)
}

// maxConsecutiveFailures is how often a table is tried in a row. Sessions that began before a right was given
// do not have it, at the primary either.
const maxConsecutiveFailures = 4

// recordFailure notes a table that was not compared. After some times in a row it is left alone for a
// while, so that it does not keep others from being compared.
func (s *Scanner) recordFailure(todo []*tableState, err error) error {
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
	if t.consecutiveFailures++; t.consecutiveFailures < maxConsecutiveFailures {
		return err
	}
	s.opts.Logger.Warn("cannot scan a table", "table", t.String(), "error", err)
	t.consecutiveFailures, t.Failed, t.DeferredSince = 0, err.Error(), state.StampOf(time.Now())
	for _, r := range s.requests {
		delete(r.remaining, t.TableName)
	}
	return nil
}

// latestStart is when the last of these comparisons began: what the primary has read for others from
// then on is as good.
func (s *Scanner) latestStart(todo []*tableState) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.MaxFunc(todo, func(a, b *tableState) int { return a.Began.Compare(b.Began.Time) }).Began.Time
}

// errPreempted interrupts a comparison for more urgent work. The comparison continues later from where it stopped.
var errPreempted = errors.New("other work is more urgent")

// compareOptions are the options of all comparisons with the primary.
func (s *Scanner) compareOptions(set Settings, primary string, o compare.Options) compare.Options {
	o.Primary, o.Mode, o.MaxLag, o.Timeout, o.Logger = primary, state.TriggerScan, set.MaxLag, min(set.StallTimeout, maxStall), s.opts.Logger
	o.QueryPrimary = func(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error) {
		order.RequirePrimary, order.Urgent = true, s.urgent()
		return s.opts.FetchChecksums(ctx, primary, order)
	}
	if o.SyncTo == nil { // the applier runs
		o.AllowAhead, o.SyncTo = true, compare.LiveReplica{Server: s.opts.Server, Idle: s.opts.Idle, StallTimeout: func() time.Duration { return maxStall }}.WaitForPosition
		o.Checksums, o.Sample = s.opts.Server.ChecksumChunks, s.opts.Server.SampleChunks
	}
	o.Lags = func() map[string]float64 { return s.opts.Cluster.View().Lags("", s.opts.MaxReportAge) }
	return o
}

// maxStall is how long it waits within a table before it lets go of it for a while.
const maxStall = 30 * time.Second

// saveProgress notes how far the comparison came; an error ends it.
func (s *Scanner) saveProgress(todo []*tableState, left []model.TableRange, batch model.Checksums) error {
	if s.recordProgress(todo, left, batch); time.Since(s.savedAt) < saveInterval {
		return nil
	}
	return s.save()
}

func (s *Scanner) recordProgress(todo []*tableState, left []model.TableRange, batch model.Checksums) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := len(todo) - len(left)
	for _, t := range todo[:at] {
		if !t.Began.IsZero() {
			s.finishTableLocked(t, &batch)
		}
	}
	if s.progress.doneBytes += batch.Bytes; len(left) > 0 {
		todo[at].After, s.progress.table = left[0].After, left[0].String()
	}
}

const (
	reasonNotFinished       = "the primary did not finish reading the table"
	reasonDefinitionDiffers = "the table is missing on the replica, or its columns differ from the primary's"
)

// finishTableLocked ends the comparison of a table. One whose end the primary has not read is not equal
// for that: it was dropped, or is left out.
func (s *Scanner) finishTableLocked(t *tableState, last *model.Checksums) {
	for _, d := range s.stored.Differences {
		if d.TableName == t.TableName && !d.Pass.Equal(t.Began.Time) { // it was not found again
			d.CheckedAt = state.Stamp{}
		}
	}
	t.VerifiedAt, t.Began, t.After, t.SkipReason = t.Began, state.Stamp{}, nil, reasonNotFinished
	if slices.ContainsFunc(last.Chunks, func(c model.Chunk) bool { return c.TableName == t.TableName && c.Upto == nil }) {
		t.SkipReason = ""
	}
	if t.definitionDiffers {
		t.SkipReason, t.definitionDiffers = reasonDefinitionDiffers, false
	}
	unread := t.SkipReason != ""
	for _, o := range last.Skipped {
		if o.Table == t.String() {
			t.SkipReason, unread = o.Reason, false
		}
	}
	t.consecutiveFailures, t.Failed, t.DeferredSince = 0, "", state.Stamp{}
	if s.unverified != nil && slices.Contains(s.unverified.Tables, t.TableName) { // whose rows are all to be compared
		if unread { // it may be gone, or another one by now
			t.incompleteReason, s.listedAt = t.SkipReason, time.Time{}
		}
		if t.Failed = t.incompleteReason; t.Failed != "" {
			t.DeferredSince = state.StampOf(time.Now())
		}
		// The repair may have removed rows that were repaired before, and only those are left alone.
		maps.DeleteFunc(s.stored.Repaired, func(_ string, m repairedRow) bool { return m.Table == t.TableName })
	}
	s.progress.tablesLeft--
	for _, r := range s.requests {
		if !t.VerifiedAt.Before(r.at.Time) {
			delete(r.remaining, t.TableName)
		}
	}
}
