package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"resilver/watchdog/model"
)

// minBackups is how many backups stay, however old they are.
const minBackups = 2

// Expire deletes this cluster's scheduled backups that are older than keep, and returns their IDs. Call it only after a
// backup has succeeded. These stay:
//
//   - the two newest, and the newest that [Judged.coversWindow], so that the whole window can be restored
//   - the newest complete one with nothing against it, if none of those is
//   - those with a hold, such as the weekly and monthly ones of [Repository.HoldPeriodic]
//   - those dated after now, which do not count as the newest either
//   - everything that it cannot parse, or that is not in the directory named after its ID
//
// It also removes what this cluster's killed uploads and deletions have left. After an error it continues with the
// other backups.
func (r *Repository) Expire(ctx context.Context, clusterID string, keep time.Duration, now time.Time) (deletedIDs []string, err error) {
	if clusterID == "" {
		return nil, errors.New("no backup expires, because the cluster's ID is unknown")
	}
	if keep <= 0 {
		return nil, fmt.Errorf("no backup expires, because backup.keep is %s", keep)
	}

	listed, err := r.listDirs(ctx)
	if err != nil {
		return nil, err
	}
	dirs := listed.backups
	backups, _, err := r.loadAll(ctx, dirs)
	if err != nil {
		return nil, err
	}

	var expired []*Backup
	kept, windowCovered, hasComplete := 0, false, false
	for _, b := range backups {
		judged := b.Judge(model.BackupEvidence{})
		intact := b.checkSize(dirs[b.dir]) == nil && judged.IsUsable()
		isLastComplete := intact && judged.IsGood() && b.Incomplete == nil && !hasComplete

		switch {
		case !b.mayExpire(clusterID, now):
		case kept >= minBackups && windowCovered && !isLastComplete:
			expired = append(expired, b)
		case intact: // a backup that cannot be restored replaces none
			kept++
			windowCovered = windowCovered || judged.coversWindow(keep, now)
			hasComplete = hasComplete || isLastComplete
		}
	}

	for _, b := range slices.Backward(expired) {
		deleted, deleteErr := b.deleteUnlessHeld(ctx, now)
		if deleted {
			deletedIDs = append(deletedIDs, b.ID)
		}
		if deleteErr != nil {
			err = errors.Join(err, fmt.Errorf("delete expired backup %s: %w", b.ID, deleteErr))
		}
	}
	return deletedIDs, errors.Join(err, r.removeLeftovers(ctx, dirs, clusterID, now))
}

// mayExpire reports whether the retention settings of this cluster apply to the backup.
func (b *Backup) mayExpire(clusterID string, now time.Time) bool {
	return b.Scheduled && b.ClusterID == clusterID && b.Archive != nil && b.ID == b.dir && !b.Taken.After(now)
}

// coversWindow reports whether the backup makes all older ones unnecessary for restoring the last period of keep. One with
// drift does so only a period later. If it never did, recurring drift would fill the store.
func (b Judged) coversWindow(keep time.Duration, now time.Time) bool {
	if !b.IsGood() {
		keep *= 2
	}
	return b.IsUsable() && b.Taken.Before(now.Add(-keep))
}

// deleteUnlessHeld deletes the backup unless it has a live hold, and reports whether its manifest is gone. See
// confirmHold for the race between the two.
func (b *Backup) deleteUnlessHeld(ctx context.Context, now time.Time) (bool, error) {
	r := b.repo
	if held, err := b.repo.hasLiveMarker(ctx, b.dir, holdPrefix, now); held || err != nil {
		return false, err
	}

	// Holds ignore the marker once it has lapsed, so the manifest must be deleted long before that.
	markedCtx, cancel := context.WithTimeout(ctx, expireLifetime/5)
	defer cancel()
	mark, err := r.createMarker(markedCtx, b.dir, expirePrefix, marker{ClusterID: b.ClusterID, Reason: "expired"}, expireLifetime)
	if err != nil {
		return false, err
	}
	if held, err := b.repo.hasLiveMarker(markedCtx, b.dir, holdPrefix, now); held || err != nil {
		return false, errors.Join(err, r.store.Delete(ctx, mark))
	}
	if err := r.store.Delete(markedCtx, b.dir+"/"+manifestName); err != nil {
		return false, err
	}

	// If the rest fails, the marker tells a later Expire whose data this is.
	if err := r.deleteData(ctx, b.dir); err != nil {
		return true, err
	}
	objects, err := r.listDir(ctx, b.dir)
	if err != nil {
		return true, err
	}
	markers, err := r.readMarkers(ctx, b.dir, objects, holdPrefix, uploadPrefix, expirePrefix, findingPrefix)
	if err != nil {
		return true, err
	}
	return true, r.deleteMarkers(ctx, markers)
}

// deleteData deletes the archive in dir, whether it is complete or not. Files that others have put there stay.
func (r *Repository) deleteData(ctx context.Context, dir string) error {
	for _, name := range []string{archiveName, encryptedName} {
		if err := r.store.Delete(ctx, dir+"/"+name); err != nil {
			return err
		}
	}
	return r.deleteUnfinished(ctx, dir)
}

// deleteUnfinished removes what killed uploads have left in a backup's directory.
func (r *Repository) deleteUnfinished(ctx context.Context, dir string) error {
	return r.store.DeleteUnfinished(ctx, dir, archiveName, encryptedName)
}

func (r *Repository) deleteMarkers(ctx context.Context, markers map[string]marker) error {
	for name := range markers {
		if err := r.store.Delete(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// removeLeftovers cleans up after the killed uploads and deletions of this cluster in dirs.
func (r *Repository) removeLeftovers(ctx context.Context, dirs map[string]contents, clusterID string, now time.Time) (err error) {
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if dirErr := r.removeLeftoversIn(ctx, dir, dirs[dir], clusterID, now); dirErr != nil {
			err = errors.Join(err, fmt.Errorf("remove the leftovers of backup %s: %w", dir, dirErr))
		}
	}
	return err
}

// removeLeftoversIn cleans dir up if it has markers of uploads or deletions, and all of them are this cluster's and
// have lapsed. Without such a marker, nothing says whose the files are, and they stay.
func (r *Repository) removeLeftoversIn(ctx context.Context, dir string, objects contents, clusterID string, now time.Time) error {
	markers, err := r.readMarkers(ctx, dir, objects, uploadPrefix, expirePrefix)
	if err != nil || len(markers) == 0 || clusterID == "" {
		return err
	}
	for _, m := range markers {
		if m.ClusterID != clusterID || m.liveAt(now) {
			return nil
		}
	}

	// The listing is no longer fresh, and the process may have been only suspended.
	current, err := r.listDir(ctx, dir)
	if err != nil || !maps.Equal(current, objects) {
		return err
	}
	if current.has(manifestName) {
		err = r.deleteUnfinished(ctx, dir)
	} else {
		err = r.deleteData(ctx, dir)
	}
	if err != nil {
		return err
	}
	return r.deleteMarkers(ctx, markers)
}
