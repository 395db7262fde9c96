package compare

import (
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

// againPause is before a batch is asked for again that was not compared.
const againPause = 500 * time.Millisecond

// maxWalks bounds one question.
const maxWalks = 200

// Options is what a Comparison needs.
type Options struct {
	Primary string // its node
	Mode    string // as history has it
	// QueryPrimary asks the primary once; SyncTo has this server stand at a position, and Checksums
	// reads the same chunks there.
	QueryPrimary func(ctx context.Context, order model.ChecksumRequest) (model.Checksums, error)
	SyncTo       func(ctx context.Context, position string) error
	Checksums    func(ctx context.Context, chunks []model.Chunk) ([]model.Chunk, error)
	// OnDifference is told of chunks that are not the same at one position; an error ends it.
	OnDifference func(ctx context.Context, found []Difference) error
	// OnProgress is told after each batch how many walks are left, where the first of them goes
	// on, and what was read; an error ends the comparison. It may be nil.
	OnProgress func(ctx context.Context, left []model.TableRange, batch model.Checksums) error
	// Exclude are tables that Tables leaves out: model.TableName.ExcludedBy.
	Exclude []string
	// Since lets the primary answer with what it has read for others since then; zero: never.
	Since time.Time
	// AllowAhead lets this server have applied more than the chunks are as of.
	AllowAhead bool
	// Prefetch has the primary read on while this server reads the same.
	Prefetch bool
	// Lags are how far the other replicas are behind, in seconds; MaxLag how far they
	// may be.
	Lags    func() map[string]float64
	MaxLag  time.Duration
	Timeout time.Duration // without an answer, or without progress
	Logger  *slog.Logger
}

// Comparison goes along tables.
type Comparison struct {
	o     Options
	small int              // how small the chunks are that the primary reads in time: an index of fewer
	most  int              // rows in a chunk; 0: as many as the primary sees fit
	took  time.Duration    // of the last answer, without what was asked in vain before
	next  time.Time        // when the primary has rested
	early *primaryResponse // to the next question; nil: it was not asked yet
	span  float64          // see pace
	// written says that something differed in the last batch.
	written bool
	lag     map[string]float64
	seen    map[model.TableName]bool // compared so far
	out     model.ChecksumSummary
	// listed says that the tables were asked for before.
	listed bool
}

// New begins a comparison.
func New(o Options) *Comparison {
	return &Comparison{o: o, lag: o.Lags(), span: firstSpan, seen: map[model.TableName]bool{}, out: model.ChecksumSummary{Mode: o.Mode, Primary: o.Primary}}
}

// InconclusiveError says nothing of the data: they were not compared.
type InconclusiveError struct{ Err error }

func (e *InconclusiveError) Error() string { return e.Err.Error() }

// Unwrap is what kept it from being told.
func (e *InconclusiveError) Unwrap() error { return e.Err }

// Difference is a chunk that is not the same.
type Difference struct {
	Primary, Local model.Chunk
	Position       string
}

// Range is the range of the difference, in one chunk.
func (d *Difference) Range() model.TableRange {
	return model.TableRange{TableName: d.Primary.TableName, After: d.Primary.After, Upto: d.Primary.Upto, SingleChunk: true}
}

// Compared is what was compared so far.
func (c *Comparison) Compared() model.ChecksumSummary {
	c.out.Tables = len(c.seen)
	return c.out
}

// Tables lists what can be compared.
// The list is the primary's: a table that only this server has is not looked at.
func (c *Comparison) Tables(ctx context.Context) ([]model.TableSize, error) {
	all, err := c.ask(ctx, model.ChecksumRequest{ListTables: true})
	if err != nil {
		return nil, &InconclusiveError{err}
	}
	var tables []model.TableSize
	for _, t := range all.Tables {
		if by := t.ExcludedBy(c.o.Exclude); by != "" {
			all.Skipped = append(all.Skipped, t.Exclusion(by))
		} else {
			tables = append(tables, t)
		}
	}
	for _, o := range all.Skipped {
		if !c.listed {
			c.out.Skip(o)
		}
	}
	c.listed = true
	return tables, nil
}

// Fetch asks the primary for rows, as of one position, for as many of the walks as one
// answer holds.
func (c *Comparison) Fetch(ctx context.Context, walks []model.TableRange) (model.Checksums, error) {
	out, err := c.ask(ctx, model.ChecksumRequest{Ranges: walks[:min(len(walks), maxWalks)], WithRows: true, Hash: model.HashCRC})
	if err != nil {
		return out, &InconclusiveError{err}
	}
	return out, nil
}

// CompareRanges goes along all walks, or until a time.
func (c *Comparison) CompareRanges(ctx context.Context, walks []model.TableRange, until time.Time) error {
	at := time.Now()
	c.early = nil
	for len(walks) > 0 && (until.IsZero() || time.Now().Before(until)) {
		if err := c.throttle(ctx); err != nil {
			return err
		}
		batch, differ, err := c.batch(ctx, walks[:min(len(walks), maxWalks)])
		if passing(err) && time.Since(at) < c.o.Timeout {
			c.o.Logger.Warn("cannot compare a batch of rows", "error", err)
			if err := retry.Wait(ctx, againPause); err != nil {
				return err
			}
			continue
		}
		if err == nil && len(differ) > 0 {
			err = c.o.OnDifference(ctx, differ)
		}
		if err != nil {
			return err
		}
		if batch.RangesDone > 0 || len(batch.Chunks) > 0 {
			at = time.Now()
		} else if time.Since(at) > c.o.Timeout {
			return &InconclusiveError{fmt.Errorf("the scan made no progress for %s", c.o.Timeout)}
		}
		walks = c.count(walks, batch)
		if c.o.OnProgress != nil {
			if err := c.o.OnProgress(ctx, walks, batch); err != nil {
				return err
			}
		}
	}
	return nil
}

// count adds a batch up, and returns what of the walks is left.
func (c *Comparison) count(walks []model.TableRange, batch model.Checksums) []model.TableRange {
	for _, o := range batch.Skipped {
		c.out.Skip(o)
	}
	for _, chunk := range batch.Chunks {
		c.seen[chunk.TableName] = true
		c.out.Chunks++
		c.out.Rows += max(0, chunk.Rows)
	}
	c.out.Position = gtids.Abbreviate(batch.Position)
	c.grow(batch)
	return beyond(walks, &batch)
}

// age is how old an answer may be, in seconds: none is of use where others write.
func (c *Comparison) age() float64 {
	if c.o.Since.IsZero() || c.written {
		return 0
	}
	return time.Since(c.o.Since).Seconds()
}

// The primary reads for so many seconds before this server does the same.
const (
	firstSpan = 0.2
	longSpan  = 1.0
	shortSpan = 0.05
)

// pace has fewer chunks read at once where many differ at the first look: others write all over
// the table, and the less time there is between both looks, the fewer have changed.
func (c *Comparison) pace(chunks, differ int) {
	c.written = differ > 0
	switch {
	case 4*differ > chunks:
		c.span = max(c.span/2, shortSpan)
	case 10*differ < chunks:
		c.span = min(c.span*2, longSpan)
	}
}

// batch asks the primary for chunks as of one position, has this server follow to
// it and reads the same there. The primary reads for two thirds of the time at most, or four fifths.
func (c *Comparison) batch(ctx context.Context, walks []model.TableRange) (model.Checksums, []Difference, error) {
	batch, err := c.answer(ctx, walks)
	if err != nil {
		return batch, nil, &InconclusiveError{err}
	}
	if batch.RangesDone > len(walks) {
		return batch, nil, fmt.Errorf("%s returned results for %d ranges, but %d were requested", c.o.Primary, batch.RangesDone, len(walks))
	}
	var own []model.Chunk
	read := c.askAhead(ctx, beyond(walks, &batch))
	if err = c.o.SyncTo(ctx, batch.Position); err == nil {
		own, err = c.o.Checksums(ctx, batch.Chunks)
	}
	read(err == nil)
	if silent(err) {
		err = &InconclusiveError{err}
	}
	if err != nil {
		return batch, nil, err
	}
	var differ []Difference
	for i, there := range batch.Chunks {
		if !there.Equal(own[i]) {
			differ = append(differ, Difference{there, own[i], batch.Position})
		}
	}
	c.pace(len(batch.Chunks), len(differ))
	return batch, differ, nil
}

// silent says that this server did not answer in time, or did not get on: that says
// nothing against it.
func silent(err error) bool {
	return errors.Is(err, mysql.ErrStatementTimeout) || errors.Is(err, mysql.ErrDown) || errors.Is(err, mysql.ErrStalled)
}

// passing says that a later batch may not meet with the same.
func passing(err error) bool {
	return errors.Is(err, mysql.ErrPosition) || errors.Is(err, mysql.ErrStatementTimeout) || errors.Is(err, mysql.ErrDown)
}
