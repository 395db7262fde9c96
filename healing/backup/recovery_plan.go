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
	"resilver/watchdog/model"
)

// ErrUnreachable means that the binary log archive cannot reach the target of a restore.
var ErrUnreachable = errors.New("the binary log archive cannot reach this target")

// ErrAmbiguous comes with [ErrUnreachable] if several timelines have the target.
var ErrAmbiguous = errors.New("timelines match it")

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
	// Backup is the ID of the backup to start from, or "" for the best one that precedes the target.
	Backup string
	// Evidence is what a running cluster knows against its backups.
	Evidence model.BackupEvidence
}

// PlanRecovery finds the backup and the segments that reach a target, and checks that none is missing from the listing. It
// reads the segment with the target, and so needs the age identity. The error is [ErrUnreachable], [ErrDamaged] or
// [ErrIdentity] if the store is not at fault.
func (r *Repository) PlanRecovery(ctx context.Context, req RecoveryRequest) (*Recovery, error) {
	listed, err := r.readStore(ctx, "")
	if err != nil {
		return nil, err
	}
	t, err := r.findTimeline(ctx, listed, req)
	if err != nil {
		return nil, err
	}

	var warnings []string
	if req.Target == (Target{}) {
		var newer *Recovery
		if newer, warnings = t.beyondEnd(listed.backups, req); newer != nil {
			return newer, nil
		}
	}

	point, err := t.Locate(ctx, req.Target)
	if err != nil {
		return nil, err
	}
	rec, err := t.bestRecovery(ctx, point, req)
	if err != nil {
		return nil, err
	}
	rec.Warnings = append(rec.Warnings, warnings...)
	return rec, nil
}

// beyondEnd looks for what a restore to the end of the timeline would miss. If a good backup has all that is archived and
// more, and the request names no other, it returns the plan to restore that alone. Otherwise it returns warnings.
func (t *Timeline) beyondEnd(backups []*Backup, req RecoveryRequest) (newer *Recovery, warnings []string) {
	if t.undescribed {
		warnings = append(warnings, t.undescribedText()+"; the restore ends before it")
	}

	var hasMore string // names the newest backup that has more
	archived, end := t.Last.After, t.end()
	for _, b := range Judge(Catalog{Backups: backups}, req.Evidence).Backups {
		executed, err := b.executed()
		if err != nil || b.ClusterID != t.ClusterID || !b.Taken.After(end.Time) || archived.Reaches(executed) {
			continue
		}
		if req.Backup == "" && b.IsGood() && b.Incomplete == nil && executed.Reaches(archived) {
			newer = withoutReplay(b)
			newer.Warnings = append(warnings, fmt.Sprintf("the binary log archive ends at %s; backup %s has later transactions, and is restored instead", end, b.ID))
			return newer, nil
		}

		warning := fmt.Sprintf("backup %s of %s has transactions that the archive lacks; to get those, restore it by its ID, without --time", b.ID, b.Taken)
		if !b.IsGood() {
			warning += ", although " + b.Faults.String()
		}
		hasMore = cmp.Or(hasMore, warning)
	}
	if hasMore != "" {
		warnings = append(warnings, hasMore)
	}
	return nil, warnings
}

// withoutReplay returns the plan that restores only the backup.
func withoutReplay(b Judged) *Recovery {
	executed, _ := b.executed()
	return &Recovery{Backup: b, Point: Point{Executed: executed, Time: b.Taken}}
}

// bestRecovery returns the plan that reaches a point of the timeline with the least risk, and among equals from the newest
// backup.
func (t *Timeline) bestRecovery(ctx context.Context, point Point, req RecoveryRequest) (best *Recovery, failure error) {
	candidates := slices.DeleteFunc(t.Backups(), func(b *Backup) bool {
		executed, _ := b.executed()
		return !point.Executed.Reaches(executed)
	})
	slices.Reverse(candidates)

	var restorable Restorable // the candidates so far from which the timeline continues
	for _, candidate := range candidates {
		isWanted := req.Backup == "" || candidate.ID == req.Backup
		if !isWanted && len(restorable.Backups) > 0 {
			continue
		}
		continues, err := t.continuesFrom(ctx, candidate)
		if err != nil {
			return nil, err
		}
		b := candidate.Judge(req.Evidence)
		if continues {
			restorable.Backups = append(restorable.Backups, b)
		}
		if !continues || !isWanted {
			continue
		}

		rec := &Recovery{Backup: b, Timeline: t, Point: point}
		if err := rec.findSegments(ctx); errors.Is(err, ErrUnreachable) || errors.Is(err, ErrDamaged) {
			failure = err
			break // an older backup needs the same segments
		} else if err != nil {
			return nil, err
		}
		if best == nil || rec.risk() < best.risk() {
			best = rec
		}
		if best.risk() == 0 {
			break
		}
	}

	if len(restorable.Backups) == 0 {
		return nil, fmt.Errorf("%w: no backup precedes it in its timeline; %s", ErrUnreachable, describeWindows(ctx, t.siblings()))
	}
	if best != nil {
		if passedOver := restorable.PassedOver(best.Backup); passedOver != "" && req.Backup == "" {
			best.Warnings = append(best.Warnings, passedOver)
		}
		return best, nil
	}
	return nil, cmp.Or(failure, fmt.Errorf("%w: backup %s already has later transactions, or ones that the archive lacks; use backup %s",
		ErrUnreachable, req.Backup, restorable.Backups[0].ID))
}

// risk ranks plans. Each item outweighs all later ones together. A plan that is expected to fail remains the last resort,
// because an operator may have put a file back, and the restore verifies every checksum anyway.
func (rec *Recovery) risk() (rank int) {
	b := rec.Backup
	for _, applies := range []bool{!b.IsUsable(), len(rec.Warnings) > 0, b.Incomplete != nil, !b.IsGood()} {
		if rank *= 2; applies {
			rank++
		}
	}
	return rank
}

// findSegments finds the first segment that rec.Backup needs, and checks that none up to the target is missing. It
// warns of those that are known to be bad.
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
	if missing, _, err := t.findMissing(ctx, rec.firstSegment, rec.lastNeeded(), 0); err != nil {
		return err
	} else if len(missing) > 0 {
		return t.missingError(missing[0])
	}
	for _, f := range t.findings {
		if rec.firstSegment <= f.Segment && f.Segment <= rec.lastNeeded() {
			rec.Warnings = append(rec.Warnings, "the restore will probably fail at "+t.findingError(f).Error())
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
	listed, err := r.readStore(ctx, "")
	if err != nil {
		return nil, err
	}
	return r.findTimeline(ctx, listed, req)
}

func (r *Repository) findTimeline(ctx context.Context, listed listing, req RecoveryRequest) (*Timeline, error) {
	req.Time = req.Time.Truncate(time.Second)
	unreadable := listed.unreadable
	timelines := slices.DeleteFunc(listed.timelines, func(t *Timeline) bool {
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
		for _, u := range unreadable {
			if info := parseTimelineDir(u.dir); req.Backup == "" && info.ClusterID == last.ClusterID && info.Number > last.Number {
				return nil, u.err
			}
		}
	}
	if len(matching) > 1 {
		return nil, fmt.Errorf("%w: %d %w, so add the ID of a backup of the right one; %s",
			ErrUnreachable, len(matching), ErrAmbiguous, describeWindows(ctx, matching))
	}
	return matching[0], nil
}

// noTimelineError says why none of the timelines has the request's target.
func (r *Repository) noTimelineError(ctx context.Context, req RecoveryRequest, timelines []*Timeline, unreadable []unreadable) error {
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
	for _, u := range unreadable {
		err = errors.Join(err, u.err)
	}
	return err
}

func (t *Timeline) undescribedText() string {
	return t.segmentName(t.Last.Number+1) + " has no description: it is being written, or that was deleted"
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
		w, err := t.Window(ctx, model.BackupEvidence{})
		if err = cmp.Or(err, w.Excluded, w.Broken); w.Oldest() != nil {
			windows = append(windows, fmt.Sprintf("%s (timeline %d, which begins with backup %s)", w, t.Number, w.Oldest().ID))
		} else if err != nil {
			why = err.Error()
		}
	}
	if len(windows) == 0 {
		return "it has no restorable window, because " + why + "; see `resilver status`"
	}
	return "it can restore from " + strings.Join(windows, ", and from ") + "; see `resilver backup list`"
}
