package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Bounds after which a copy is better.
const (
	maxStops = 2000 // of the applier
	maxTries = 3    // for rows that the log has in part: the comparison finds what is left
)

// How much of the logs behind a failed transaction is looked into, in bytes of rows: little
// at first, since it may have been the only one.
const (
	initialLookahead = 128 << 10
	maxLookahead     = 64 << 20
)

// maxNamedTables is how many tables history names.
const maxNamedTables = 20

// Options is what a Repair needs.
type Options struct {
	Rebuild     string
	Since       state.Stamp // when the fault began
	StagingArea datadir.StagingArea
	Channel     string
	Server      mysqld.Repairer
	// Compare begins a comparison with the primary.
	Compare      func(compare.Options) *compare.Comparison
	MaxRows      int // that may be removed, or written
	ExtraRows    mysql.ExtraRowPolicy
	StallTimeout time.Duration // without progress of the replica
	// MayFix is asked before each stop is got over, where not all may be: an error ends it. Nil: all
	// may.
	MayFix func(context.Context) error
	// BeforePause, if set, is called before [Repair.Run] stops replication at a position. After an error, the rows
	// that need this are left to the scan.
	BeforePause func(context.Context) error
	// ApplyUntil stops replication at a position; see threads.Hold.
	ApplyUntil func(ctx context.Context, channel, position string, stall time.Duration) error
	// ResumeReplication has replication go on, and sees that it does. An *mysql.ApplierError means
	// that it has stopped again.
	ResumeReplication func(context.Context) error
	Failpoint         func(point string)
	Logger            *slog.Logger
}

// Repair is one repair of this node's rows.
type Repair struct {
	opts       Options
	marker     *marker
	touched    []model.TableName
	comparison *compare.Comparison
	summary    model.RepairSummary
	bytes      int64 // of rows that the primary sent

	stops int
	// conflict is why some ranges stay as they are.
	conflict error
}

// New prepares a repair.
func New(o Options) *Repair {
	r := &Repair{opts: o, marker: &marker{Rebuild: o.Rebuild, Since: o.Since}}
	r.comparison = o.Compare(compare.Options{Mode: "repair", SyncTo: r.applyUntil, Checksums: o.Server.ChecksumChunks, Timeout: o.StallTimeout,
		Lags: func() map[string]float64 { return nil }}) // a few ranges spare nobody
	return r
}

// Progress is what was repaired, and how many bytes of rows were sent, so far.
func (r *Repair) Progress() (model.RepairSummary, int64) {
	r.summary.Tables = namesOf(r.touched[:min(len(r.touched), maxNamedTables)])
	return r.summary, r.bytes
}

// Run has the replica get over all that it stops at, and replicate. Wherever it ends, the
// replica has lost nothing but rows that stand in the file. Rows that no transaction has met
// are left as they are: what of them differs is for the comparison to say.
func (r *Repair) Run(ctx context.Context) error {
	if err := r.writeMarker(ctx); err != nil {
		return err
	}
	for range maxTries {
		doubtful, err := r.fixUntilReplicating(ctx)
		if err != nil || len(doubtful) == 0 {
			return err
		}
		if err := r.replaceUncertainRows(ctx, doubtful); err != nil {
			return err
		}
	}
	_, err := r.fixUntilReplicating(ctx)
	return err
}

// replaceUncertainRows gives rows that the log has in part, or that were removed for what is unique in
// another one, the primary's values as of one position. What does not come of it, the
// comparison finds.
func (r *Repair) replaceUncertainRows(ctx context.Context, ranges []model.TableRange) error {
	var err error
	if r.opts.BeforePause != nil {
		err = r.opts.BeforePause(ctx)
	}
	if err == nil {
		err = r.replaceAndHalt(ctx, ranges)
	}

	if err != nil {
		if ctx.Err() != nil {
			return err
		}
		r.opts.Logger.Info("leaving the remaining rows to the scan", "reason", err)
	}
	return nil
}

// writeMarker notes what must be undone if this process dies.
func (r *Repair) writeMarker(ctx context.Context) error {
	left, err := readMarker(r.opts.StagingArea.Live.Path)
	if err != nil {
		return err
	}
	if left != nil && left.Version == markerVersionSkipped {
		return errors.New("a row repair by an older release skipped rows")
	}
	if left != nil {
		r.marker.Tables = left.Tables
	}
	open, err := r.opts.Server.AccessState(ctx)
	if err != nil {
		return err
	}
	r.marker.SuperReadOnly, r.marker.At = open.SuperReadOnly || left != nil && left.SuperReadOnly, state.StampOf(time.Now())
	return r.marker.save(r.opts.StagingArea.Live.Path)
}

// markUnverified adds tables to those that are to be compared.
func (r *Repair) markUnverified(ctx context.Context, tables []model.TableName) error {
	traced, err := r.opts.Server.TrackTables(ctx, tables)
	if err != nil {
		return err
	}
	for _, t := range tables {
		if !slices.Contains(r.touched, t) {
			r.touched = append(r.touched, t)
		}
	}
	r.marker.add(traced)
	return r.marker.save(r.opts.StagingArea.Live.Path)
}

// fixUntilReplicating has replication go on, past one stop after the other, and returns which rows may
// be others than the primary's all the same.
func (r *Repair) fixUntilReplicating(ctx context.Context) (doubtful []model.TableRange, err error) {
	for last := ""; ; {
		if r.opts.MayFix != nil {
			if err := r.opts.MayFix(ctx); err != nil {
				return nil, err
			}
		}
		done, err := r.restoreRows(ctx)
		if err != nil && !errors.Is(err, mysql.ErrApplierRunning) {
			return nil, err
		}
		if err == nil {
			if done.GTID == last && done.RepairCounts == (mysql.RepairCounts{}) && len(done.Missing) == 0 {
				return nil, fmt.Errorf("cannot apply %s, although no rows are missing or conflicting", last)
			}
			if last, r.stops = done.GTID, r.stops+1; r.stops > maxStops {
				return nil, fmt.Errorf("the SQL thread stopped more than %d times", maxStops)
			}
			r.summary.Removed, r.summary.Added = r.summary.Removed+done.Removed, r.summary.Added+done.Added
			if err := r.insertFromPrimary(ctx, done.Missing); err != nil {
				return nil, err
			}
			doubtful = append(doubtful, slices.Concat(done.Displaced, done.Missing)...)
		}
		r.opts.Failpoint("repair.restored")
		err = r.opts.ResumeReplication(ctx)
		if _, failed := errors.AsType[*mysql.ApplierError](err); !failed {
			return doubtful, err
		}
	}
}

// restoreRows tries again where somebody holds a lock, or has started replication. A lock may
// also be on a row that is only looked into ahead.
func (r *Repair) restoreRows(ctx context.Context) (mysql.RestoredRows, error) {
	record := func(done mysql.RestoredRows, text string) error {
		return errors.Join(r.markUnverified(ctx, done.Tables), r.saveOldRows(done.RepairCounts, text))
	}
	ahead := min(initialLookahead<<min(4*r.stops, 20), maxLookahead)
	if r.opts.MayFix != nil {
		ahead = 0
	}
	for began := time.Now(); ; ahead = 0 {
		done, err := r.opts.Server.RestoreRows(ctx, ahead, record)
		if !mysql.IsTransient(err) || time.Since(began) > r.opts.StallTimeout {
			return done, err
		}
		r.opts.Logger.Info("cannot restore rows yet; will retry", "reason", err)
		if err := retry.Wait(ctx, time.Second); err != nil {
			return done, err
		}
	}
}

// insertFromPrimary writes rows that the log does not have in full as the primary has them now: they
// are the same once the replica is there, and are compared then.
func (r *Repair) insertFromPrimary(ctx context.Context, wanted []model.TableRange) error {
	for len(wanted) > 0 {
		batch, err := r.comparison.Fetch(ctx, wanted)
		if err != nil {
			return err
		}
		if batch.RangesDone == 0 || batch.RangesDone > len(wanted) {
			return errors.New("the primary did not return the rows that have only partial images in the log")
		}
		done, err := r.opts.Server.InsertMissingRows(ctx, batch.Chunks, r.saveOldRows)
		if err != nil {
			return err
		}
		r.summary.Added += done.Added
		wanted = wanted[batch.RangesDone:]
	}
	return nil
}
