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

// compareTables compares tables from where their comparisons last stopped, and records the ranges that differ.
func (s *Scanner) compareTables(ctx context.Context, primary string, tables []*tableState) error {
	settings := s.opts.Settings()
	if tables[0].consecutiveFailures > 0 { // compare it alone, so that an error is known to be its own
		tables = tables[:1]
	}
	ranges := s.startTables(tables)

	var c *compare.Comparison
	c = compare.New(s.compareOptions(settings, primary, compare.Options{
		Since:    s.latestStart(tables),
		Prefetch: s.inHurry(settings.Interval),
		OnDifference: func(ctx context.Context, found []compare.Difference) error {
			return s.recordDifferences(ctx, c, found)
		},
		OnProgress: func(ctx context.Context, remaining []model.TableRange, batch model.Checksums) error {
			if err := s.afterBatch(ctx, primary, tables, remaining, batch); err != nil {
				return &interruption{err}
			}
			return nil
		},
	}))

	err := c.CompareRanges(ctx, ranges, time.Time{})
	if err == nil || errors.Is(err, errPreempted) {
		return nil
	}

	_, interrupted := errors.AsType[*interruption](err)
	_, blocked := errors.AsType[*compare.BlockedError](err)
	if interrupted || blocked || errors.Is(err, model.ErrNotPrimary) || errors.Is(err, mysql.ErrDenied) || ctx.Err() != nil {
		return err // no table is at fault
	}
	return s.recordFailure(tables, err)
}

// startTables returns, for each table, the key range that has yet to be compared. If a table's comparison starts from
// the first row, it records the start time in Began.
func (s *Scanner) startTables(tables []*tableState) []model.TableRange {
	s.mu.Lock()
	defer s.mu.Unlock()

	ranges := make([]model.TableRange, len(tables))
	for i, t := range tables {
		if t.After == nil {
			t.Began = state.StampOf(time.Now())
			t.incompleteReason = ""
		}
		ranges[i] = model.TableRange{TableName: t.TableName, After: t.After}
	}
	return ranges
}

// afterBatch records the progress of a comparison after a batch of chunks, and then pauses to throttle it. It returns
// errPreempted instead of pausing if a table that has just been finished has differing rows to examine.
func (s *Scanner) afterBatch(ctx context.Context, primary string, tables []*tableState, remaining []model.TableRange, batch model.Checksums) error {
	if err := s.saveProgress(tables, remaining, batch); err != nil {
		return err
	}

	done := len(tables) - len(remaining)
	if s.hasUnexaminedDifferences(tables[done-batch.RangesDone : done]) {
		return errPreempted
	}
	return s.pauseAfterBatch(ctx, primary, batch)
}

// maxConsecutiveFailures is how often a table is tried in a row. A retry can succeed on a new session, because sessions
// on either server keep the privileges that they started with.
const maxConsecutiveFailures = 4

// recordFailure counts a comparison's error against the first unfinished table, and returns the error. After
// maxConsecutiveFailures in a row, it postpones that table and returns nil, so that the other tables are still
// compared.
func (s *Scanner) recordFailure(tables []*tableState, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	i := slices.IndexFunc(tables, func(t *tableState) bool { return !t.Began.IsZero() })
	if i < 0 {
		return err
	}
	t := tables[i]
	if errors.Is(err, model.ErrPrimaryKeyChanged) {
		t.After = nil // start from the beginning
	}
	t.consecutiveFailures++
	if t.consecutiveFailures < maxConsecutiveFailures {
		return err
	}

	t.SkipReason = "" // it would hide the failure
	s.postponeTableLocked(t, err.Error())
	return nil
}

// postponeTableLocked records why table t could not be compared, and removes it from the scan requests.
func (s *Scanner) postponeTableLocked(t *tableState, reason string) {
	s.opts.Logger.Warn("cannot scan a table", "table", t.String(), "error", reason)
	t.consecutiveFailures = 0
	t.Failed = reason
	t.DeferredSince = state.StampOf(time.Now())
	s.crashRetryAt = time.Now().Add(crashRetry)
	for _, r := range s.requests {
		delete(r.remaining, t.TableName)
	}
}

// latestStart returns the most recent time at which the comparison of one of the tables began. The scan may reuse
// checksums that the primary has computed for other replicas since then.
func (s *Scanner) latestStart(tables []*tableState) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.MaxFunc(tables, func(a, b *tableState) int { return a.Began.Compare(b.Began.Time) }).Began.Time
}

// errPreempted interrupts a comparison for more urgent work. The comparison continues later from where it stopped.
var errPreempted = errors.New("other work is more urgent")

// compareOptions returns opts with the settings that all comparisons with the primary share. If opts.SyncTo is nil, it
// also sets the comparison up to read the live local server while its applier runs.
func (s *Scanner) compareOptions(settings Settings, primary string, opts compare.Options) compare.Options {
	opts.Primary = primary
	opts.Mode = state.TriggerScan
	opts.MaxLag = settings.MaxLag
	opts.Timeout = min(settings.StallTimeout, maxStall)
	opts.Logger = s.opts.Logger
	opts.Lags = func() map[string]float64 { return s.opts.Cluster.View().Lags("", s.opts.MaxReportAge) }
	opts.QueryPrimary = func(ctx context.Context, request model.ChecksumRequest) (model.Checksums, error) {
		request.RequirePrimary = true
		request.Urgent = s.urgent()
		return s.opts.FetchChecksums(ctx, primary, request)
	}

	if opts.SyncTo == nil {
		live := compare.LiveReplica{Server: s.opts.Server, Idle: s.opts.Idle, StallTimeout: func() time.Duration { return maxStall }}
		opts.AllowAhead = true
		opts.SyncTo = live.WaitForPosition
		opts.Checksums = s.opts.Server.ChecksumChunks
		opts.Sample = s.opts.Server.SampleChunks
		opts.Executed = s.opts.Server.ExecutedGTIDs
		opts.PrimaryServer = s.opts.Cluster.View().Nodes[primary].ServerUUID
	}
	return opts
}

// maxStall is how long a comparison waits without progress before it gives up for now.
const maxStall = 30 * time.Second

// saveProgress records how far the comparison of tables has come after a batch of chunks. It writes the scanner's state
// to disk at most once per saveInterval.
func (s *Scanner) saveProgress(tables []*tableState, remaining []model.TableRange, batch model.Checksums) error {
	s.recordProgress(tables, remaining, batch)

	s.saveMu.Lock()
	due := time.Since(s.savedAt) >= saveInterval
	s.saveMu.Unlock()
	if !due {
		return nil
	}
	return s.save()
}

// recordProgress records how far the comparison of tables has come. The tables are compared in order, and remaining has
// one range for each unfinished table. The finished tables are marked as compared. The first unfinished table stores
// the key that it has reached.
func (s *Scanner) recordProgress(tables []*tableState, remaining []model.TableRange, batch model.Checksums) {
	s.mu.Lock()
	defer s.mu.Unlock()

	done := len(tables) - len(remaining)
	for _, t := range tables[:done] {
		if !t.Began.IsZero() {
			s.finishTableLocked(t, &batch)
		}
	}

	s.progress.doneBytes += batch.Bytes
	if len(remaining) > 0 {
		tables[done].After = remaining[0].After
		s.progress.table = remaining[0].String()
	}
}

const (
	reasonNotFinished       = "the primary did not finish reading the table"
	reasonTableBusy         = "the table was being modified during every check; add a primary key, so that it can be compared in chunks"
	reasonDefinitionDiffers = "the table is missing on the replica, or its columns differ from the primary's"
)

// finishTableLocked records that the comparison of table t has ended, and removes t from the scan requests that this
// satisfies. lastBatch is the primary's last response. If that response lacks the table's last chunk, for example
// because the table was dropped or skipped, t.SkipReason is set. The table then does not count as equal to the
// primary's.
func (s *Scanner) finishTableLocked(t *tableState, lastBatch *model.Checksums) {
	for _, d := range s.stored.Differences {
		if d.TableName == t.TableName && !d.Pass.Equal(t.Began.Time) { // this comparison has not found it again
			d.CheckedAt = state.Stamp{}
		}
	}

	skipReason, unexpected := t.skipReasonAfter(lastBatch)
	t.SkipReason = skipReason
	previouslyVerifiedAt := t.VerifiedAt
	t.VerifiedAt = t.Began
	t.Began = state.Stamp{}
	t.After = nil
	t.Failed = ""
	t.DeferredSince = state.Stamp{}
	t.consecutiveFailures = 0
	t.definitionDiffers = false

	// After a crash, rows that could not be compared may be the damaged ones.
	switch {
	case s.crash.Since.IsZero() || t.incompleteReason == "" || skipReason != "":
	case t.incompleteReason == reasonTableBusy: // a retry would not help, and the server would stay unverified
		t.SkipReason = reasonTableBusy
	default:
		t.VerifiedAt = previouslyVerifiedAt
		s.postponeTableLocked(t, t.incompleteReason)
	}

	// A repaired table is verified only if all its rows have been compared.
	if s.unverified != nil && slices.Contains(s.unverified.Tables, t.TableName) {
		if unexpected { // the table may have been dropped or replaced
			t.incompleteReason = skipReason
			s.listedAt = time.Time{}
		}
		t.Failed = t.incompleteReason
		if t.Failed != "" {
			t.DeferredSince = state.StampOf(time.Now())
		}
		// The repair that changed this table may have removed rows that a scan had repaired earlier. Forget those
		// rows, so that they may be repaired again.
		maps.DeleteFunc(s.stored.Repaired, func(_ string, row repairedRow) bool { return row.Table == t.TableName })
	}

	s.progress.tablesLeft--
	for _, r := range s.requests {
		if !t.VerifiedAt.Before(r.at.Time) {
			delete(r.remaining, t.TableName)
		}
	}
}

// skipReasonAfter returns why the table's comparison did not cover all rows, or "" if it did. lastBatch is the
// primary's last response in that comparison. unexpected is false if the primary itself reported that it skipped the
// table. It is true if the table's definition differs on this replica, or the table's last chunk is missing.
func (t *tableState) skipReasonAfter(lastBatch *model.Checksums) (reason string, unexpected bool) {
	for _, skipped := range slices.Backward(lastBatch.Skipped) {
		if skipped.Table == t.String() {
			return skipped.Reason, false
		}
	}
	if t.definitionDiffers {
		return reasonDefinitionDiffers, true
	}

	isLastChunk := func(c model.Chunk) bool { return c.TableName == t.TableName && c.Upto == nil }
	if !slices.ContainsFunc(lastBatch.Chunks, isLastChunk) {
		return reasonNotFinished, true
	}
	return "", false
}
