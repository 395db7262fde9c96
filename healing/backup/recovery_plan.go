package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
)

// ErrUnreachable means that the binary log archive cannot reach the target of a restore.
var ErrUnreachable = errors.New("the binary log archive cannot reach this target")

// Target is the point at which a point-in-time restore ends. The zero Target is the end of the archive.
type Target struct {
	// Time, if set, includes the transactions that were committed before it. It is rounded down to a second.
	Time time.Time
	// Before, if set, includes the transactions that precede it in the archive.
	Before gtidset.GTID
}

// RecoveryRequest says what a point-in-time restore is to reach.
type RecoveryRequest struct {
	Target
	// Cluster is the name of the cluster whose timelines count, or "" for any. It is ignored if Backup is set.
	Cluster string
	// Backup is the ID of the backup to start from, or "" for the newest that precedes the target. An older complete
	// backup that can reach the target is preferred to an incomplete one.
	Backup string
}

// PlanRecovery finds the backup and the segments that reach a target, and checks that none is missing from the listing. It
// reads the segment with the target, and so needs the age identity. The error is [ErrUnreachable], [ErrDamaged] or
// [ErrIdentity] if the store is not at fault.
func (r *Repository) PlanRecovery(ctx context.Context, req RecoveryRequest) (*Recovery, error) {
	t, err := r.FindTimeline(ctx, req)
	if err != nil {
		return nil, err
	}

	rec := &Recovery{Timeline: t}
	if rec.Point, err = t.Locate(ctx, req.Target); err != nil {
		return nil, err
	}
	if req.Target == (Target{}) && t.undescribed {
		rec.Warning = t.undescribedText() + "; the restore ends before it"
	}
	if err := rec.chooseBackup(ctx, req.Backup); err != nil {
		return nil, err
	}

	if req.Backup == "" && rec.Backup.Incomplete != nil {
		if complete, err := rec.fromCompleteBackup(ctx); complete != nil || err != nil {
			return complete, err
		}
	}
	if err := rec.findSegments(ctx); err != nil {
		return nil, err
	}
	return rec, nil
}

// fromCompleteBackup returns the plan that reaches rec's target from the newest complete backup before it. It returns
// nil if there is no such backup, or if the archive no longer has all that follows it.
func (rec *Recovery) fromCompleteBackup(ctx context.Context) (*Recovery, error) {
	for _, b := range slices.Backward(rec.Timeline.Backups()) {
		if executed, _ := b.executed(); b.Incomplete != nil || !rec.Executed.Reaches(executed) {
			continue
		}
		if continues, err := rec.Timeline.continuesFrom(ctx, b); err != nil {
			return nil, err
		} else if !continues {
			continue
		}

		other := *rec
		other.Backup = b
		switch err := other.findSegments(ctx); {
		case err == nil:
			return &other, nil
		case !errors.Is(err, ErrUnreachable) && !errors.Is(err, ErrDamaged):
			return nil, err
		}
		break // an older backup needs the same segments
	}
	return nil, nil
}

// findSegments finds the first segment that rec.Backup needs, and checks that none up to the target is missing.
func (rec *Recovery) findSegments(ctx context.Context) (err error) {
	t := rec.Timeline
	executed, _ := rec.Backup.executed()
	if rec.firstSegment, err = t.search(ctx, func(s Segment) bool { return !executed.Reaches(s.After) }); err != nil {
		return err
	}
	if executed.Reaches(rec.Executed) {
		rec.firstSegment = rec.lastSegment.Number + 1
		return nil
	}
	for _, number := range t.missing {
		if rec.firstSegment <= number && number <= rec.lastNeeded() {
			return t.missingError(number)
		}
	}

	first, err := t.Segment(ctx, rec.firstSegment)
	if err != nil {
		return err
	}
	if !executed.Reaches(first.Before) {
		return t.expiredError(ctx, first.Number-1)
	}
	return nil
}

// FindTimeline returns the timeline that has the request's target. The error is [ErrUnreachable] if none or several have it,
// and [ErrDamaged] if damage may hide it.
func (r *Repository) FindTimeline(ctx context.Context, req RecoveryRequest) (*Timeline, error) {
	req.Time = req.Time.Truncate(time.Second)
	timelines, unreadable, err := r.readTimelines(ctx)
	if err != nil {
		return nil, err
	}
	timelines = slices.DeleteFunc(timelines, func(t *Timeline) bool {
		if req.Backup != "" {
			return !slices.ContainsFunc(t.Backups(), func(b *Backup) bool { return b.ID == req.Backup })
		}
		return req.Cluster != "" && t.Cluster != req.Cluster
	})

	matching := slices.DeleteFunc(slices.Clone(timelines), func(t *Timeline) bool { return !t.Has(req.Target) })
	if len(matching) == 0 {
		return nil, r.noTimelineError(ctx, req, timelines, unreadable)
	}

	// The end of the archive is that of one cluster's last timeline.
	if last := matching[len(matching)-1]; req.Target == (Target{}) {
		matching = slices.DeleteFunc(matching, func(t *Timeline) bool { return t != last && t.ClusterID == last.ClusterID })
		for _, dir := range unreadable {
			if req.Backup == "" && strings.HasPrefix(dir, timelinePrefix+last.ClusterID+"-") && dir > last.dir() {
				return nil, r.unreadableTimelineError(dir)
			}
		}
	}
	if len(matching) > 1 {
		return nil, fmt.Errorf("%w: %d timelines match it, so add the ID of a backup of the right one; %s",
			ErrUnreachable, len(matching), describeWindows(ctx, matching))
	}
	return matching[0], nil
}

// noTimelineError says why none of the timelines has the request's target.
func (r *Repository) noTimelineError(ctx context.Context, req RecoveryRequest, timelines []*Timeline, unreadable []string) error {
	var err error
	switch {
	case len(timelines) > 0:
		err = fmt.Errorf("%w: %s; if the target is too recent to be archived, wait a minute and repeat the command",
			ErrUnreachable, describeWindows(ctx, timelines))
	case req.Backup != "":
		err = fmt.Errorf("%w: no timeline in %s continues from backup %s; omit the ID, or see `resilver backup list`", ErrUnreachable, r, req.Backup)
	default:
		err = fmt.Errorf("%w: %s has no archived binary logs of this cluster; restore a backup from `resilver backup list` instead", ErrUnreachable, r)
	}

	for _, t := range timelines {
		switch {
		case !req.Time.IsZero() && req.Time.Before(t.Started.Time):
		case t.Damage != nil:
			err = errors.Join(err, t.Damage)
		case t.undescribed:
			err = errors.Join(err, errors.New(t.undescribedText()))
		}
	}
	for _, dir := range unreadable {
		err = errors.Join(err, r.unreadableTimelineError(dir))
	}
	return err
}

func (t *Timeline) undescribedText() string {
	return t.segmentName(t.Last.Number+1) + " has no description: it is being written, or that was deleted"
}

func (r *Repository) unreadableTimelineError(dir string) error {
	return archiveDamage{fmt.Errorf("%s/%s/%s is missing, damaged or of a later release", strings.TrimSuffix(r.String(), "/"), dir, timelineName)}
}

// Has reports whether the target lies between the timeline's start and its end.
func (t *Timeline) Has(target Target) bool {
	switch {
	case !target.Before.IsZero():
		return t.Last.After.Contains(target.Before) && !t.Start.HasReached(target.Before)
	case !target.Time.IsZero():
		return !target.Time.Before(t.Started.Time) && !target.Time.After(t.end().Time)
	}
	return true
}

// describeWindows says what the timelines can restore, for an operator whose target is elsewhere.
func describeWindows(ctx context.Context, timelines []*Timeline) string {
	var windows []string
	why := "its timeline has no usable backup yet"
	for _, t := range timelines {
		w, err := t.Window(ctx)
		if err = cmp.Or(err, w.Broken); w.Oldest != nil {
			windows = append(windows, fmt.Sprintf("%s (timeline %d, which begins with backup %s)", w, t.Number, w.Oldest.ID))
		} else if err != nil {
			why = err.Error()
		}
	}
	if len(windows) == 0 {
		return "it has no restorable window, because " + why + "; see `resilver status`"
	}
	return "it can restore from " + strings.Join(windows, ", and from ") + "; see `resilver backup list`"
}

// chooseBackup takes the backup with this ID, or the newest if id is empty, provided that it has nothing after the target.
func (rec *Recovery) chooseBackup(ctx context.Context, id string) error {
	var newest *Backup
	for _, b := range slices.Backward(rec.Timeline.Backups()) {
		chosen := id == "" || b.ID == id
		if executed, _ := b.executed(); !rec.Executed.Reaches(executed) || !chosen && newest != nil {
			continue
		}
		continues, err := rec.Timeline.continuesFrom(ctx, b)
		switch {
		case err != nil:
			return err
		case continues && chosen:
			rec.Backup = b
			return nil
		case continues:
			newest = b
		}
	}

	if newest == nil {
		return fmt.Errorf("%w: no backup precedes it in its timeline; %s", ErrUnreachable, describeWindows(ctx, rec.Timeline.siblings))
	}
	return fmt.Errorf("%w: backup %s already has later transactions, or ones that the archive lacks; use backup %s", ErrUnreachable, id, newest.ID)
}
