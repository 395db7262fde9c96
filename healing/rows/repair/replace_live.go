package repair

import (
	"context"
	"errors"
	"log/slog"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// maxReplaceAttempts is how often a replica may be ahead of the primary's answer: at first it always is.
const maxReplaceAttempts = 5

// Replace gives ranges of a replica that serves the primary's rows, as of one position, in one
// transaction for each answer of the primary. It stops the SQL thread briefly. Call [CleanUp] afterwards,
// whatever the result.
func Replace(ctx context.Context, o Options, ranges []model.TableRange) (model.RepairSummary, error) {
	r, dir := New(o), o.StagingArea.Live.Path
	for _, w := range ranges {
		if n := len(r.touched); n == 0 || r.touched[n-1] != w.TableName {
			r.touched = append(r.touched, w.TableName)
		}
	}
	left, err := readMarker(dir)
	if err == nil && left != nil && left.Version == markerVersionSkipped {
		err = errors.New("a row repair by an older release skipped rows")
	}
	if err != nil {
		return r.summary, err
	}
	open, err := o.Server.AccessState(ctx)
	if err != nil {
		return r.summary, err
	}
	if left != nil { // with tables of a repair that are not compared yet
		r.marker = left
	}
	r.marker.SuperReadOnly = r.marker.SuperReadOnly || open.SuperReadOnly
	if err := r.marker.save(dir); err != nil {
		return r.summary, err
	}
	for left := ranges; len(left) > 0 && err == nil; left = left[min(rangesPerPause, len(left)):] {
		err = r.replaceAndResume(ctx, left[:min(rangesPerPause, len(left))])
	}
	done, _ := r.Progress()
	return done, errors.Join(err, r.conflict)
}

// rangesPerPause is how many ranges are replaced while the applier stands.
const rangesPerPause = 200

// replaceAndResume replaces ranges, and has the applier go on.
func (r *Repair) replaceAndResume(ctx context.Context, ranges []model.TableRange) error {
	return errors.Join(r.replaceAndHalt(ctx, ranges), r.opts.ResumeReplication(context.WithoutCancel(ctx)))
}

// replaceAndHalt replaces ranges of a replica that may be ahead of the primary's answer at first. It
// stands afterwards.
func (r *Repair) replaceAndHalt(ctx context.Context, ranges []model.TableRange) (err error) {
	for left := maxReplaceAttempts; left > 0; left-- {
		done := r.summary.Removed + r.summary.Added
		if err = r.replace(ctx, ranges); errors.Is(err, mysql.ErrPosition) {
			continue
		}
		if err != nil || r.opts.ExtraRows == mysql.KeepExtra || r.summary.Removed+r.summary.Added == done {
			break // else one that is gone now may have been in the way of others
		}
	}
	return err
}

// CleanUp restores what [Replace] has changed besides rows and threads. An earlier process may have called it.
func CleanUp(ctx context.Context, server mysqld.Repairer, dir string, log *slog.Logger) error {
	RestoreSuperReadOnly(ctx, server, dir, log)
	if left, err := readMarker(dir); err != nil || left != nil && (len(left.Tables) > 0 || left.Version == markerVersionSkipped) {
		return err
	}
	return datadir.RemoveRepairMarker(dir)
}
