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

const (
	// maxStops is the number of applier errors beyond which a clone is the better remedy.
	maxStops = 2000
	// maxTries limits how often a repair overwrites rows that the relay log could not restore reliably. The background
	// scan finds what is left.
	maxTries = 3
)

// The bytes of row events that are read beyond a failed transaction. The lookahead starts small, because that
// transaction may be the only one that fails.
const (
	initialLookahead = 128 << 10
	maxLookahead     = 64 << 20
)

// maxNamedTables is the most table names in a history record.
const maxNamedTables = 20

// Options configures a [Repair].
type Options struct {
	Rebuild     string
	Since       state.Stamp // when the fault began
	StagingArea datadir.StagingArea
	Channel     string
	Server      mysqld.Repairer
	// Compare creates a comparison with the primary.
	Compare      func(compare.Options) *compare.Comparison
	MaxRows      int // the most rows to remove, and the most to write
	ExtraRows    mysql.ExtraRowPolicy
	StallTimeout time.Duration // without progress of the replica
	// MayFix, if set, is called before each applier error is fixed. An error ends the repair.
	MayFix func(context.Context) error
	// BeforePause, if set, is called before [Repair.Run] stops replication at a position. After an error, the rows
	// that need this are left to the scan.
	BeforePause func(context.Context) error
	// ApplyUntil lets the replica apply up to a GTID position, and stops it there; see threads.Hold.
	ApplyUntil func(ctx context.Context, channel, position string, stall time.Duration) error
	// ResumeReplication starts replication and checks that it runs. A *mysql.ApplierError means that it has stopped
	// again.
	ResumeReplication func(context.Context) error
	Failpoint         func(point string)
	Logger            *slog.Logger
}

// Repair is one repair of this node's rows.
type Repair struct {
	opts       Options
	marker     *marker
	comparison *compare.Comparison

	touched  []model.TableName
	summary  model.RepairSummary
	bytes    int64 // of rows that the primary has sent
	stops    int   // applier errors so far
	conflict error // an extra row has kept some ranges from being repaired
}

// New returns a Repair, which fixes a replica's rows without a clone. It changes nothing yet.
func New(opts Options) *Repair {
	r := &Repair{opts: opts, marker: &marker{Rebuild: opts.Rebuild, Since: opts.Since}}
	r.comparison = opts.Compare(compare.Options{
		Mode:      "repair",
		SyncTo:    r.applyUntil,
		Checksums: opts.Server.ChecksumChunks,
		Timeout:   opts.StallTimeout,
		Lags:      func() map[string]float64 { return nil }, // a few ranges need no throttling
	})
	return r
}

// Progress returns what has been repaired so far, and the bytes of rows that the primary has sent.
func (r *Repair) Progress() (model.RepairSummary, int64) {
	r.summary.Tables = namesOf(r.touched[:min(len(r.touched), maxNamedTables)])
	return r.summary, r.bytes
}

// Run fixes one applier error after another, until replication keeps running. Rows that the relay log cannot restore
// reliably are then overwritten with the primary's. Every row is saved to a file before it is replaced, so nothing is
// lost if Run is interrupted. Differing rows that no failed transaction touches are left to the background scan.
func (r *Repair) Run(ctx context.Context) error {
	if err := r.writeMarker(ctx); err != nil {
		return err
	}

	for range maxTries {
		uncertain, err := r.fixUntilReplicating(ctx)
		if err != nil || len(uncertain) == 0 {
			return err
		}
		if err := r.replaceUncertainRows(ctx, uncertain); err != nil {
			return err
		}
	}
	_, err := r.fixUntilReplicating(ctx)
	return err
}

// replaceUncertainRows stops the applier at the primary's position, and overwrites the rows in ranges with the
// primary's. The repair could not restore these rows reliably. Either the relay log has only some of their columns, or
// the repair removed them because of a duplicate unique value. A failure is only logged, and leaves the rows to the
// background scan. The result is an error only if ctx has ended.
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

// writeMarker writes the repair marker, the file in the datadir that records a row repair. The marker says whether
// super_read_only was on, so that it can be turned back on if the sidecar dies during the repair. If an earlier repair
// has left a marker, the new one keeps its list of tables and its record that super_read_only was on.
func (r *Repair) writeMarker(ctx context.Context) error {
	dir := r.opts.StagingArea.Live.Path
	previous, err := readRepairableMarker(dir)
	if err != nil {
		return err
	}
	if previous != nil {
		r.marker.Tables = previous.Tables
	}

	access, err := r.opts.Server.AccessState(ctx)
	if err != nil {
		return err
	}
	r.marker.SuperReadOnly = access.SuperReadOnly || previous != nil && previous.SuperReadOnly
	r.marker.At = state.StampOf(time.Now())
	return r.marker.save(dir)
}

// markUnverified adds tables to the repair marker in the datadir, so that the background scan compares them with the
// primary's.
func (r *Repair) markUnverified(ctx context.Context, tables []model.TableName) error {
	tracked, err := r.opts.Server.TrackTables(ctx, tables)
	if err != nil {
		return err
	}

	for _, t := range tables {
		if !slices.Contains(r.touched, t) {
			r.touched = append(r.touched, t)
		}
	}
	r.marker.add(tracked)
	return r.marker.save(r.opts.StagingArea.Live.Path)
}

// fixUntilReplicating fixes one applier error after another, until replication keeps running. For each error, it puts
// the affected rows into the state that the failed transaction expects, and restarts the applier. It returns the rows
// that may still differ from the primary's.
func (r *Repair) fixUntilReplicating(ctx context.Context) (uncertain []model.TableRange, err error) {
	lastGTID := ""
	for {
		if r.opts.MayFix != nil {
			if err := r.opts.MayFix(ctx); err != nil {
				return nil, err
			}
		}

		restored, err := r.restoreRows(ctx)
		if err != nil && !errors.Is(err, mysql.ErrApplierRunning) {
			return nil, err
		}
		if err == nil {
			if err := r.countStop(restored, lastGTID); err != nil {
				return nil, err
			}
			lastGTID = restored.GTID

			if err := r.insertFromPrimary(ctx, restored.Missing); err != nil {
				return nil, err
			}
			uncertain = slices.Concat(uncertain, restored.Displaced, restored.Missing)
		}

		r.opts.Failpoint("repair.restored")
		err = r.opts.ResumeReplication(ctx)
		if _, stoppedAgain := errors.AsType[*mysql.ApplierError](err); !stoppedAgain {
			return uncertain, err
		}
	}
}

// countStop counts one stop of the applier, and adds the rows that were restored for it to the summary. It fails after
// more than maxStops stops. It also fails if the applier has stopped at lastGTID again and there was no row to restore.
func (r *Repair) countStop(restored mysql.RestoredRows, lastGTID string) error {
	if restored.GTID == lastGTID && restored.RepairCounts == (mysql.RepairCounts{}) && len(restored.Missing) == 0 {
		return fmt.Errorf("cannot apply %s, although no rows are missing or conflicting", lastGTID)
	}

	r.stops++
	if r.stops > maxStops {
		return fmt.Errorf("the SQL thread stopped more than %d times", maxStops)
	}

	r.summary.Removed += restored.Removed
	r.summary.Added += restored.Added
	return nil
}

// restoreRows puts local rows into the state that the failed transaction expects, so that the applier can apply it. It
// normally does the same for the next transactions in the relay log (the lookahead). It retries transient errors, such
// as a lock wait timeout. Retries use no lookahead, because the locked row may belong to a later transaction.
func (r *Repair) restoreRows(ctx context.Context) (mysql.RestoredRows, error) {
	record := func(restored mysql.RestoredRows, statements string) error {
		return errors.Join(r.markUnverified(ctx, restored.Tables), r.saveOldRows(restored.RepairCounts, statements))
	}
	lookahead := min(initialLookahead<<min(4*r.stops, 20), maxLookahead)
	if r.opts.MayFix != nil { // MayFix must approve each failed transaction separately
		lookahead = 0
	}

	began := time.Now()
	for {
		restored, err := r.opts.Server.RestoreRows(ctx, lookahead, record)
		if !mysql.IsTransient(err) || time.Since(began) > r.opts.StallTimeout {
			return restored, err
		}

		r.opts.Logger.Info("cannot restore rows yet; will retry", "reason", err)
		if err := retry.Wait(ctx, time.Second); err != nil {
			return restored, err
		}
		lookahead = 0
	}
}

// insertFromPrimary fetches missing rows from the primary and inserts them. It is for rows of which the relay log has
// only some columns. The primary's version may be ahead of the replica, so the rows are correct only once the replica
// has caught up, and are compared then.
func (r *Repair) insertFromPrimary(ctx context.Context, ranges []model.TableRange) error {
	for len(ranges) > 0 {
		batch, err := r.comparison.Fetch(ctx, ranges)
		if err != nil {
			return err
		}
		if batch.RangesDone == 0 || batch.RangesDone > len(ranges) {
			return errors.New("the primary did not return the rows that have only partial images in the log")
		}

		counts, err := r.opts.Server.InsertMissingRows(ctx, batch.Chunks, r.saveOldRows)
		if err != nil {
			return err
		}
		r.summary.Added += counts.Added
		ranges = ranges[batch.RangesDone:]
	}
	return nil
}
