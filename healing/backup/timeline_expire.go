package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/backup/store"
	"resilver/watchdog/model"
)

// ExpireTimelines deletes the segments of this cluster that are not needed to restore to any time within keep. Call it
// after [Repository.Expire]. It leaves a timeline alone while a restore holds it.
//
// Manual and held backups stay for ever, and so do not keep segments beyond that window.
func (r *Repository) ExpireTimelines(ctx context.Context, clusterID string, keep time.Duration, now time.Time) error {
	if clusterID == "" || keep <= 0 {
		return nil
	}
	listed, err := r.readStore(ctx, clusterID)
	if err != nil {
		return err
	}

	for i, t := range listed.timelines {
		firstKept, expireErr := t.firstNeeded(ctx, keep, now, len(listed.unreadableBackups) > 0)
		if expireErr == nil {
			// The newest timeline stays even if archiving was turned off, but loses its segments.
			expireErr = t.expire(ctx, firstKept, firstKept > t.Last.Number && i < len(listed.timelines)-1, now)
		}
		if expireErr != nil {
			err = errors.Join(err, fmt.Errorf("delete expired segments in %s: %w", t.Location(), expireErr))
		}
	}
	return err
}

// expire deletes the whole timeline, or else the segments before firstKept and before the last one.
func (t *Timeline) expire(ctx context.Context, firstKept int, whole bool, now time.Time) error {
	if held, err := t.repo.hasLiveMarker(ctx, t.dir(), holdPrefix, now); held || err != nil {
		return err
	}
	isExpired := func(segment int) bool { return whole || segment < min(firstKept, t.Last.Number) }

	var descriptions, transactions []string
	for next, more := (store.Range{Prefix: t.dir() + "/", Limit: store.PageObjects}), true; more; {
		objects, err := t.repo.store.List(ctx, next)
		if err != nil {
			return err
		}
		more = len(objects) == next.Limit
		for _, object := range objects {
			next.After = object.Name
			switch number, isJSON, ok := parseSegmentName(baseName(object)); {
			case !ok:
			case !isExpired(number):
				more = false
			case isJSON:
				descriptions = append(descriptions, object.Name)
			default:
				transactions = append(transactions, object.Name)
			}
		}
	}
	// Descriptions go first, so that an interrupted run leaves no segment that seems to lack its transactions.
	for _, names := range [][]string{descriptions, transactions} {
		if err := t.repo.store.Delete(ctx, names...); err != nil {
			return err
		}
	}

	objects, err := t.repo.listPrefix(ctx, t.dir(), findingPrefix)
	if err != nil {
		return err
	}
	findings, err := t.repo.readFindings(ctx, objects)
	if err == nil {
		err = t.repo.withdrawFindings(ctx, t.dir(), findings, func(f finding) bool { return isExpired(f.Segment) })
	}
	if err != nil || !whole {
		return err
	}

	if objects, err = t.repo.listPrefix(ctx, t.dir(), holdPrefix); err != nil {
		return err
	}
	lapsed, err := t.repo.readMarkers(ctx, t.dir(), objects, holdPrefix)
	if err != nil {
		return err
	}
	return errors.Join(t.repo.deleteMarkers(ctx, lapsed), t.repo.store.DeleteUnfinished(ctx, t.dir()), t.repo.store.Delete(ctx, t.dir()+"/"+timelineName))
}

// firstNeeded returns the oldest segment that a restore to a time within keep may need. hasUnreadable says that the store
// has a backup about which nothing is known.
func (t *Timeline) firstNeeded(ctx context.Context, keep time.Duration, now time.Time, hasUnreadable bool) (int, error) {
	windowStart := now.Add(-keep)
	if t.Last.Until.Before(windowStart) {
		return t.Last.Number + 1, nil
	}

	// An operator may delete a manual backup at any time.
	candidates := slices.DeleteFunc(t.Backups(), func(b *Backup) bool {
		return !b.Scheduled || !b.Judge(model.BackupEvidence{}).coversWindow(keep, now)
	})
	slices.Reverse(candidates)
	if !hasUnreadable { // otherwise the window may begin with that one
		candidates = append(candidates, t.Backups()...)
	}

	for _, b := range candidates {
		if continues, err := t.continuesFrom(ctx, b); err != nil {
			return 0, err
		} else if continues {
			executed, _ := b.executed()
			return t.search(ctx, func(s Segment) bool { return !executed.Reaches(s.After) || !s.Until.Before(windowStart) })
		}
	}
	return t.first, nil
}
