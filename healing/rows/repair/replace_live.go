package repair

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// maxReplaceAttempts allows for a replica that is ahead of the primary's response, as a running one is at first.
const maxReplaceAttempts = 5

// Replace overwrites key ranges with the primary's rows, on a replica that keeps serving clients. Each response of the
// primary is written in one transaction, while the SQL thread is briefly stopped at the GTID position of that response.
// Call [CleanUp] afterwards, whatever the result.
func Replace(ctx context.Context, opts Options, ranges []model.TableRange) (model.RepairSummary, error) {
	r := New(opts)
	for _, keyRange := range ranges {
		r.touched = append(r.touched, keyRange.TableName)
	}
	r.touched = slices.Compact(r.touched)

	dir := opts.StagingArea.Live.Path
	previous, err := readRepairableMarker(dir)
	if err != nil {
		return r.summary, err
	}
	access, err := opts.Server.AccessState(ctx)
	if err != nil {
		return r.summary, err
	}
	if previous != nil { // it may list tables that have not been compared yet
		r.marker = previous
	}
	r.marker.SuperReadOnly = r.marker.SuperReadOnly || access.SuperReadOnly
	if err := r.marker.save(dir); err != nil {
		return r.summary, err
	}

	for batch := range slices.Chunk(ranges, rangesPerPause) {
		if err = r.replaceAndResume(ctx, batch); err != nil {
			break
		}
	}
	summary, _ := r.Progress()
	return summary, errors.Join(err, r.conflict)
}

// rangesPerPause is how many ranges are replaced each time that the applier is stopped.
const rangesPerPause = 200

// replaceAndResume overwrites ranges with the primary's rows. It then restarts the applier, even if the overwriting has
// failed.
func (r *Repair) replaceAndResume(ctx context.Context, ranges []model.TableRange) error {
	return errors.Join(r.replaceAndHalt(ctx, ranges), r.opts.ResumeReplication(context.WithoutCancel(ctx)))
}

// replaceAndHalt overwrites the rows in ranges with the primary's, and leaves the applier stopped. It retries if the
// replica was already past the GTID position of the primary's response. Unless extra rows, which only the replica has,
// are to be kept, it also repeats until nothing changes. The reason is that an extra row may have had the same unique
// key value as a missing row, and so blocked its insert.
func (r *Repair) replaceAndHalt(ctx context.Context, ranges []model.TableRange) (err error) {
	for range maxReplaceAttempts {
		changedBefore := r.summary.Removed + r.summary.Added
		err = r.replace(ctx, ranges)
		if errors.Is(err, mysql.ErrWrongPosition) {
			continue
		}
		if err != nil || r.opts.ExtraRows == mysql.KeepExtra || r.summary.Removed+r.summary.Added == changedBefore {
			break
		}
	}
	return err
}

// CleanUp restores super_read_only after [Replace]. It removes the repair marker from the datadir, unless the marker
// lists tables that still have to be compared, or shows that an older release skipped rows. CleanUp also works after an
// earlier process has died during Replace.
func CleanUp(ctx context.Context, server mysqld.Repairer, dir string, log *slog.Logger) error {
	RestoreSuperReadOnly(ctx, server, dir, log)

	m, err := readMarker(dir)
	if err != nil {
		return err
	}
	if m != nil && (len(m.Tables) > 0 || m.Version == markerVersionSkipped) {
		return nil
	}
	return datadir.RemoveRepairMarker(dir)
}
