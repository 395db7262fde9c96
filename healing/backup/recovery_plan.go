package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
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
	// Backup is the ID of the backup to start from, or "" for the newest that precedes the target.
	Backup string
}

// Transaction identifies an archived transaction.
type Transaction struct {
	GTID      string      `json:"gtid"`
	Committed state.Stamp `json:"committed"`
}

// PlanRecovery finds the backup and the segments that reach a target, and checks that none is missing from the listing. It
// reads the segment with the target, and so needs the age identity. The error is [ErrUnreachable], [ErrDamaged] or
// [ErrIdentity] if the store is not at fault.
func (r *Repository) PlanRecovery(ctx context.Context, req RecoveryRequest) (*Recovery, error) {
	req.Time = req.Time.Truncate(time.Second)
	t, err := r.FindTimeline(ctx, req)
	if err != nil {
		return nil, err
	}

	rec := &Recovery{Timeline: t}
	if err := rec.findEnd(ctx, req.Target); err != nil {
		return nil, err
	}
	if err := rec.chooseBackup(ctx, req.Backup); err != nil {
		return nil, err
	}

	executed, _ := rec.Backup.executed()
	if rec.firstSegment, err = t.search(ctx, func(s Segment) bool { return !executed.Reaches(s.After) }); err != nil {
		return nil, err
	}
	for _, number := range t.missing {
		if rec.firstSegment <= number && number <= rec.lastSegment.Number {
			return nil, t.missingError(number)
		}
	}
	if rec.firstSegment > rec.lastSegment.Number {
		return rec, nil
	}

	first, err := t.Segment(ctx, rec.firstSegment)
	if err != nil {
		return nil, err
	}
	if !executed.Reaches(first.Before) {
		return nil, fmt.Errorf("%w: the segments after backup %s have expired or were deleted, up to segment %d in %s; %s",
			ErrUnreachable, rec.Backup.ID, first.Number-1, t.Location(), describeWindows(ctx, []*Timeline{t}))
	}
	return rec, nil
}

// FindTimeline returns the timeline that has the request's target. The error is [ErrUnreachable] if none or several have it.
func (r *Repository) FindTimeline(ctx context.Context, req RecoveryRequest) (*Timeline, error) {
	timelines, err := r.Timelines(ctx)
	if err != nil {
		return nil, err
	}
	timelines = slices.DeleteFunc(timelines, func(t *Timeline) bool {
		if req.Backup != "" {
			return !slices.ContainsFunc(t.Backups(), func(b *Backup) bool { return b.ID == req.Backup })
		}
		return req.Cluster != "" && t.Cluster != req.Cluster
	})
	switch {
	case len(timelines) == 0 && req.Backup != "":
		return nil, fmt.Errorf("%w: no timeline in %s continues from backup %s; omit the ID, or see `resilver backup list`", ErrUnreachable, r, req.Backup)
	case len(timelines) == 0:
		return nil, fmt.Errorf("%w: %s has no archived binary logs of this cluster; restore a backup from `resilver backup list` instead", ErrUnreachable, r)
	}

	matching := slices.DeleteFunc(slices.Clone(timelines), func(t *Timeline) bool { return !t.has(req.Target) })
	// The end of the archive is that of one cluster's last timeline.
	if req.Target == (Target{}) && len(matching) > 0 {
		last := matching[len(matching)-1]
		matching = slices.DeleteFunc(matching, func(t *Timeline) bool { return t != last && t.ClusterID == last.ClusterID })
	}

	switch len(matching) {
	case 0:
		return nil, fmt.Errorf("%w: %s", ErrUnreachable, describeWindows(ctx, timelines))
	case 1:
		return matching[0], nil
	}
	return nil, fmt.Errorf("%w: %d timelines match it, so add the ID of one of their backups from `resilver backup list`; %s",
		ErrUnreachable, len(matching), describeWindows(ctx, matching))
}

// has reports whether the target lies between the timeline's start and its end.
func (t *Timeline) has(target Target) bool {
	switch {
	case !target.Before.IsZero():
		return t.Last.After.Contains(target.Before) && !t.Start.HasReached(target.Before)
	case !target.Time.IsZero():
		return !target.Time.Before(t.Started.Time) && !target.Time.After(t.Last.Until.Time)
	}
	return true
}

// describeWindows says what the timelines can restore, for an operator whose target is elsewhere.
func describeWindows(ctx context.Context, timelines []*Timeline) string {
	var windows []string
	for _, t := range timelines {
		if w, err := t.Window(ctx); err == nil && w.Oldest != nil {
			// Only whole seconds can be targets.
			from := w.From.Add(time.Second - 1).Truncate(time.Second)
			windows = append(windows, fmt.Sprintf("%s to %s UTC (timeline %d)", from.Format(time.DateTime), w.Until.Format(time.DateTime), t.Number))
		}
	}
	if len(windows) == 0 {
		return "it has no restorable window, because no backup has been taken since its timeline began; see `resilver status`"
	}
	return "it can restore from " + strings.Join(windows, ", and from ") + "; see `resilver backup list`"
}

// findEnd finds the segment with the target, and how many of its transactions precede the target.
func (rec *Recovery) findEnd(ctx context.Context, target Target) (err error) {
	t := rec.Timeline
	if target == (Target{}) {
		rec.lastSegment, rec.lastCount = t.Last, t.Last.Transactions
		rec.Executed, rec.Time = t.Last.After, t.Last.Until
		return t.Damage
	}

	number, err := t.search(ctx, func(s Segment) bool {
		if target.Before.IsZero() {
			return !s.Until.Before(target.Time)
		}
		return s.After.Contains(target.Before)
	})
	if err != nil {
		return err
	}
	if rec.lastSegment, err = t.Segment(ctx, number); err != nil {
		return err
	}

	s := &rec.lastSegment
	if target.Before.IsZero() && target.Time.Before(s.From.Time) || !target.Before.IsZero() && s.Before.Contains(target.Before) {
		return fmt.Errorf("%w: its segment has expired; %s", ErrUnreachable, describeWindows(ctx, []*Timeline{t}))
	}
	if err := rec.cutLastSegment(ctx, target); err != nil {
		return err
	}

	rec.Time = state.StampOf(target.Time)
	if !target.Before.IsZero() {
		if rec.FirstExcluded == nil {
			return fmt.Errorf("%w: it has no transaction %s; see `resilver backup transactions`", ErrUnreachable, target.Before)
		}
		rec.Time = rec.FirstExcluded.Committed
	}
	return nil
}

// cutLastSegment reads the segment with the target, and notes what precedes the target.
func (rec *Recovery) cutLastSegment(ctx context.Context, target Target) error {
	s := &rec.lastSegment
	beforeTime := s.CountBefore(target.Time)

	var included gtidset.Builder
	var last gtidset.GTID
	err := rec.Timeline.Read(ctx, *s, func(log io.Reader) error {
		return binlog.Filter(io.Discard, log, func(gtid gtidset.GTID) bool {
			switch {
			case rec.FirstExcluded != nil:
			case gtid == target.Before, target.Before.IsZero() && rec.lastCount == beforeTime:
				rec.FirstExcluded = &Transaction{gtid.String(), state.StampOf(s.CommitTime(rec.lastCount))}
			default:
				included.Add(gtid)
				last = gtid
				rec.lastCount++
			}
			return false
		})
	})

	rec.Executed = s.Before.Union(included.Set())
	if rec.lastCount > 0 {
		rec.LastIncluded = &Transaction{last.String(), state.StampOf(s.CommitTime(rec.lastCount - 1))}
	}
	return err
}

// chooseBackup takes the backup with this ID, or the newest if id is empty, provided that it has nothing after the target.
func (rec *Recovery) chooseBackup(ctx context.Context, id string) error {
	for _, b := range slices.Backward(rec.Timeline.Backups()) {
		if executed, _ := b.executed(); (id == "" || b.ID == id) && rec.Executed.Reaches(executed) {
			rec.Backup = b
			return nil
		}
	}
	if id != "" {
		return fmt.Errorf("%w: backup %s already has later transactions; omit the ID", ErrUnreachable, id)
	}
	return fmt.Errorf("%w: no backup precedes it in its timeline; %s", ErrUnreachable, describeWindows(ctx, []*Timeline{rec.Timeline}))
}
