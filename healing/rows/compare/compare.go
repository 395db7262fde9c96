package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/gtids"
	"resilver/watchdog/sys/retry"
)

// retryPause is the wait before a failed batch is requested again.
const retryPause = 500 * time.Millisecond

// maxRanges is the most ranges in one request.
const maxRanges = 500

// Options is what a Comparison needs.
type Options struct {
	Primary string // node name
	Mode    string // as recorded in the history
	// QueryPrimary sends one request to the primary. SyncTo brings the local server to the response's position, and
	// Checksums then reads the same chunks locally.
	QueryPrimary func(ctx context.Context, request model.ChecksumRequest) (model.Checksums, error)
	SyncTo       func(ctx context.Context, position string) error
	Checksums    func(ctx context.Context, chunks []model.Chunk) ([]model.Chunk, error)
	// Sample is mysql.Server.SampleChunks of a local server whose applier keeps running. It may be nil.
	Sample func(ctx context.Context, chunks []model.Chunk, record func(index int, sample model.Chunk) bool) error
	// Executed returns the GTID set of a local server whose applier keeps running. It may be nil. It requires
	// PrimaryServer, the primary's [state.Observation.ServerUUID].
	Executed      func(ctx context.Context) (string, error)
	PrimaryServer string
	// OnDifference receives the chunks whose checksums differed once. An error ends the comparison.
	OnDifference func(ctx context.Context, found []Difference) error
	// OnProgress receives the ranges that are left and the chunks that were read since its last call, after
	// OnDifference has seen their differences. An error ends the comparison. It may be nil.
	OnProgress func(ctx context.Context, left []model.TableRange, read model.Checksums) error
	// Exclude lists the tables that Tables omits, as patterns for model.TableName.ExcludedBy.
	Exclude []string
	// Since allows checksums that the primary has computed for other replicas since then. Zero allows none.
	Since time.Time
	// AllowAhead allows the local server to be past the position of the primary's chunks.
	AllowAhead bool
	// Prefetch lets the primary read the next chunks while the local server reads the previous ones.
	Prefetch bool
	// Lags returns each replica's lag in seconds. The comparison pauses while one exceeds MaxLag.
	Lags    func() map[string]float64
	MaxLag  time.Duration
	Timeout time.Duration // without a response, or without progress
	Logger  *slog.Logger
}

// Comparison compares ranges of tables with the primary's.
type Comparison struct {
	opts             Options
	window           window
	timeouts         int              // index into chunkRowLimits, raised when the primary cannot read a chunk in time
	maxRows          int              // per chunk; 0 for no limit
	lastResponseTime time.Duration    // of the last response, without failed attempts
	nextRequestAt    time.Time        // earliest time of the next request
	prefetched       *primaryResponse // nil if the next request was not sent yet
	initialLag       map[string]float64
	seen             map[model.TableName]bool // compared so far
	summary          model.ChecksumSummary
	listed           bool // Tables was called before
}

// New returns a Comparison that has not read anything yet.
func New(opts Options) *Comparison {
	return &Comparison{
		opts:       opts,
		initialLag: opts.Lags(),
		window:     newWindow(opts.AllowAhead),
		seen:       map[model.TableName]bool{},
		summary:    model.ChecksumSummary{Mode: opts.Mode, Primary: opts.Primary},
	}
}

// InconclusiveError means that the rows could not be compared. It is no evidence of a difference.
type InconclusiveError struct{ Err error }

func (e *InconclusiveError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *InconclusiveError) Unwrap() error { return e.Err }

// Difference is a chunk whose checksums differ between the primary and the local server.
type Difference struct {
	Primary, Local model.Chunk
	Position       string
}

// Range returns the chunk's key range, to be read as a single chunk.
func (d *Difference) Range() model.TableRange {
	return model.TableRange{TableName: d.Primary.TableName, After: d.Primary.After, Upto: d.Primary.Upto, SingleChunk: true}
}

// Summary returns a summary of what has been compared so far.
func (c *Comparison) Summary() model.ChecksumSummary {
	c.summary.Tables = len(c.seen)
	return c.summary
}

// Tables lists the primary's tables that can be compared and are not excluded. Tables that only the local server has
// are ignored.
func (c *Comparison) Tables(ctx context.Context) ([]model.TableSize, error) {
	listing, err := c.query(ctx, model.ChecksumRequest{ListTables: true})
	if err != nil {
		return nil, &InconclusiveError{err}
	}

	var tables []model.TableSize
	for _, t := range listing.Tables {
		if pattern := t.ExcludedBy(c.opts.Exclude); pattern != "" {
			listing.Skipped = append(listing.Skipped, t.Exclusion(pattern))
		} else {
			tables = append(tables, t)
		}
	}

	if !c.listed {
		for _, skipped := range listing.Skipped {
			c.summary.Skip(skipped)
		}
		c.listed = true
	}
	return tables, nil
}

// Fetch returns the primary's rows, from one snapshot, for as many of the ranges as fit into one response.
func (c *Comparison) Fetch(ctx context.Context, ranges []model.TableRange) (model.Checksums, error) {
	request := model.ChecksumRequest{Ranges: ranges[:min(len(ranges), maxRanges)], WithRows: true, Hash: model.HashCRC}
	response, err := c.query(ctx, request)
	if err != nil {
		return response, &InconclusiveError{err}
	}
	return response, nil
}

// CompareRanges compares the ranges with the primary's in order, and passes differences and progress to the callbacks
// in Options. If until is not zero, it stops at that time without an error, even if ranges are left.
func (c *Comparison) CompareRanges(ctx context.Context, ranges []model.TableRange, until time.Time) error {
	c.prefetched = nil
	inTime := func() bool { return until.IsZero() || time.Now().Before(until) }
	for len(ranges) > 0 && inTime() {
		// A round collects the results of several responses of the primary, and only then calls OnDifference. Calling
		// it after each response would take so long that the next, prefetched response would be stale. This replica
		// would also fall behind the other replicas, which reuse the same responses.
		r := round{left: ranges, began: time.Now()}
		err := c.compareNextBatch(ctx, &r)
		for err == nil && len(r.left) > 0 && !r.full() && c.opts.AllowAhead && inTime() {
			err = c.compareNextBatch(ctx, &r)
		}

		if ctx.Err() != nil { // the round's differences were not examined, so this is no success
			return cmp.Or(err, context.Cause(ctx))
		}
		if r.snapshots > 0 { // also after an error, so that it is attributed to the right table
			if err := c.report(ctx, &r); err != nil {
				return err
			}
		}
		if err != nil {
			return err
		}
		ranges = r.left
	}
	return nil
}

// round is the result of consecutive snapshots that the callbacks have not seen yet.
type round struct {
	began     time.Time
	snapshots int
	read      model.Checksums
	differ    []Difference
	left      []model.TableRange
}

// Limits of a round.
const (
	roundSeconds     = 0.5 // of reading on the primary
	roundDuration    = time.Second
	roundDifferences = 200
)

// full reports whether r has collected enough results to be reported now. The limits are on the primary's read time,
// the elapsed time, and the number of differing chunks.
func (r *round) full() bool {
	return r.read.Seconds >= roundSeconds || time.Since(r.began) >= roundDuration || len(r.differ) >= roundDifferences
}

// add adds one response of the primary, and those of its chunks that differ locally, to the results collected in r.
func (r *round) add(batch model.Checksums, differ []Difference) {
	r.snapshots++
	r.differ = append(r.differ, differ...)
	r.read.Position = batch.Position
	r.read.Chunks = append(r.read.Chunks, batch.Chunks...)
	r.read.Skipped = append(r.read.Skipped, batch.Skipped...)
	r.read.RangesDone += batch.RangesDone
	r.read.Seconds += batch.Seconds
	r.read.Bytes += batch.Bytes
}

// report passes a round's differences to Options.OnDifference, if there are any, and then its progress to
// Options.OnProgress.
func (c *Comparison) report(ctx context.Context, r *round) error {
	if len(r.differ) > 0 {
		if err := c.opts.OnDifference(ctx, r.differ); err != nil {
			return err
		}
	}
	if c.opts.OnProgress == nil {
		return nil
	}
	return c.opts.OnProgress(ctx, r.left, r.read)
}

// compareNextBatch compares as much of r.left as the primary reads in one snapshot. It adds the result to r, and
// removes the compared part from r.left. It first waits while a replica lags. It retries transient errors and empty
// responses until Options.Timeout.
func (c *Comparison) compareNextBatch(ctx context.Context, r *round) error {
	if err := c.throttle(ctx); err != nil {
		return err
	}

	began := time.Now()
	for {
		batch, differ, err := c.compareBatch(ctx, r.left[:min(len(r.left), maxRanges)])
		switch {
		case err == nil && (batch.RangesDone > 0 || len(batch.Chunks) > 0):
			r.add(batch, differ)
			r.left = c.finishBatch(r.left, batch)
			return nil
		case err == nil && time.Since(began) > c.opts.Timeout:
			return &InconclusiveError{fmt.Errorf("the scan made no progress for %s", c.opts.Timeout)}
		case err == nil:
			continue
		case !isTransient(err) || time.Since(began) >= c.opts.Timeout:
			return err
		}

		c.opts.Logger.Warn("cannot compare a batch of rows", "error", err)
		if err := retry.Wait(ctx, retryPause); err != nil {
			return err
		}
	}
}

// finishBatch adds the chunks and the skipped tables of one response of the primary to c.summary. It allows larger
// chunks again if timeouts had reduced them. It returns the ranges that have yet to be compared.
func (c *Comparison) finishBatch(ranges []model.TableRange, batch model.Checksums) []model.TableRange {
	for _, skipped := range batch.Skipped {
		c.summary.Skip(skipped)
	}
	for _, chunk := range batch.Chunks {
		c.seen[chunk.TableName] = true
		c.summary.Chunks++
		c.summary.Rows += max(0, chunk.Rows)
	}
	c.summary.Position = gtids.Abbreviate(batch.Position)

	c.relaxRowLimit(batch)
	return remainingRanges(ranges, &batch)
}

// compareBatch asks the primary for the checksums of as many chunks as it reads in one snapshot. It then brings the
// local server to the GTID position of that snapshot, and computes the same checksums there. It returns the primary's
// response, and the chunks that differ.
func (c *Comparison) compareBatch(ctx context.Context, ranges []model.TableRange) (model.Checksums, []Difference, error) {
	response := c.nextResponse(ctx, ranges)
	batch := response.sums
	if response.err != nil {
		return batch, nil, &InconclusiveError{response.err}
	}
	if batch.RangesDone > len(ranges) {
		return batch, nil, fmt.Errorf("%s returned results for %d ranges, but %d were requested", c.opts.Primary, batch.RangesDone, len(ranges))
	}

	finishPrefetch := c.prefetch(ctx, remainingRanges(ranges, &batch))
	var local []model.Chunk
	err := c.opts.SyncTo(ctx, batch.Position)
	if err == nil {
		local, err = c.opts.Checksums(ctx, batch.Chunks)
	}
	finishPrefetch(err == nil)
	if isUnresponsive(err) {
		err = &InconclusiveError{err}
	}
	if err != nil {
		return batch, nil, err
	}

	var differ []Difference
	for i, onPrimary := range batch.Chunks {
		if !onPrimary.Equal(local[i]) {
			differ = append(differ, Difference{onPrimary, local[i], batch.Position})
		}
	}
	c.window.adaptTo(response.step, &batch, len(differ))
	return batch, differ, nil
}

// isUnresponsive reports whether the local server timed out, was down or stalled. That is no evidence against its data.
func isUnresponsive(err error) bool {
	return errors.Is(err, mysql.ErrStatementTimeout) || errors.Is(err, mysql.ErrDown) || errors.Is(err, mysql.ErrStalled)
}

// isTransient reports whether a later batch may succeed after this error.
func isTransient(err error) bool {
	return errors.Is(err, mysql.ErrWrongPosition) || errors.Is(err, mysql.ErrStatementTimeout) || errors.Is(err, mysql.ErrDown)
}
