package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// errUnreadableTimeline means that a directory is not a timeline that this release can use.
var errUnreadableTimeline = errors.New("its " + timelineName + " is missing, damaged or of a later release")

// Timelines returns the timelines of all clusters in the store, oldest first. It leaves out those that it cannot read.
func (r *Repository) Timelines(ctx context.Context) ([]*Timeline, error) {
	listed, err := r.readStore(ctx, "")
	return listed.timelines, err
}

// NewestTimeline returns the timeline of a cluster that has the highest number, or nil. It passes over those that are
// damaged or of a later release. Its cost does not depend on the size of the archive.
func (r *Repository) NewestTimeline(ctx context.Context, clusterID string) (*Timeline, error) {
	dirs, err := r.listDirs(ctx)
	if err != nil {
		return nil, err
	}
	backups, _, err := r.listIn(ctx, dirs.backups)
	if err != nil {
		return nil, err
	}

	for _, dir := range slices.Backward(dirs.timelinesOf(clusterID)) {
		if t, err := r.loadTimeline(ctx, dir, backups); !errors.Is(err, errUnreadableTimeline) {
			return t, err
		}
	}
	return nil, nil
}

// timelinesOf returns the directories of a cluster's timelines by number, or of all if clusterID is empty.
func (d storeDirs) timelinesOf(clusterID string) []string {
	dirs := slices.DeleteFunc(slices.Clone(d.timelines), func(dir string) bool {
		return clusterID != "" && parseTimelineDir(dir).ClusterID != clusterID
	})
	slices.SortStableFunc(dirs, func(a, b string) int { return parseTimelineDir(a).Number - parseTimelineDir(b).Number })
	return dirs
}

// parseTimelineDir returns what the name of a timeline's directory says about it, or nothing for any other name.
func parseTimelineDir(dir string) TimelineInfo {
	clusterID, digits, _ := strings.CutLast(strings.TrimPrefix(dir, timelinePrefix), "-")
	number, _ := strconv.Atoi(digits)
	if info := (TimelineInfo{Version: timelineVersion, ClusterID: clusterID, Number: number}); info.dir() == dir {
		return info
	}
	return TimelineInfo{}
}

// listing is what a store holds.
type listing struct {
	backups           []*Backup // of all clusters, newest first
	unreadableBackups []unreadable
	timelines         []*Timeline // see [Repository.Timelines]
	unreadable        []unreadable
}

// readStore reads the backups, and the timelines of one cluster, or of all if clusterID is empty.
func (r *Repository) readStore(ctx context.Context, clusterID string) (l listing, _ error) {
	dirs, err := r.listDirs(ctx)
	if err != nil {
		return listing{}, err
	}
	if l.backups, l.unreadableBackups, err = r.listIn(ctx, dirs.backups); err != nil {
		return listing{}, err
	}

	names := dirs.timelinesOf(clusterID)
	for i, read := range readEach(names, func(dir string) (*Timeline, error) { return r.loadTimeline(ctx, dir, l.backups) }) {
		switch {
		case read.err == nil:
			l.timelines = append(l.timelines, read.value)
		case errors.Is(read.err, errUnreadableTimeline), errors.Is(read.err, fs.ErrPermission):
			l.unreadable = append(l.unreadable, unreadable{dir: names[i], err: archiveDamage{error: read.err}})
		default:
			return listing{}, read.err
		}
	}

	l.timelines = orderByCluster(l.timelines)
	return l, nil
}

// orderByCluster sorts timelines, which are in the order of their numbers, by the start of their cluster's last one. Within
// a cluster the number counts, because a clock may have been wrong.
func orderByCluster(timelines []*Timeline) []*Timeline {
	byCluster := map[string][]*Timeline{}
	for _, t := range timelines {
		byCluster[t.ClusterID], t.listed = append(byCluster[t.ClusterID], t), timelines
	}
	return slices.Concat(slices.SortedFunc(maps.Values(byCluster), func(a, b []*Timeline) int {
		return cmp.Or(a[len(a)-1].Started.Compare(b[len(b)-1].Started.Time), cmp.Compare(a[0].ClusterID, b[0].ClusterID))
	})...)
}

// loadTimeline reads the timeline in dir, and finds its backups among all.
func (r *Repository) loadTimeline(ctx context.Context, dir string, all []*Backup) (*Timeline, error) {
	unusable := fmt.Errorf("%s: %w", r.location(dir), errUnreadableTimeline)
	t := &Timeline{TimelineInfo: parseTimelineDir(dir), repo: r, searched: map[int]Segment{}}
	if t.dir() != dir {
		return nil, unusable
	}
	ends, err := r.listEnds(ctx, dir)
	if err != nil {
		return nil, err
	}

	info, err := TimelineInfo{}, error(fs.ErrNotExist)
	if object, listed := ends.tail[timelineName]; listed {
		info, err = readOnce(r.memory, object, func() (info TimelineInfo, _ error) {
			err := r.readJSON(ctx, object.Name, maxSegmentJSONBytes, &info)
			return info, err
		})
	}
	switch {
	case err == nil && (info.Version != timelineVersion || info.dir() != dir):
		return nil, unusable
	case err == nil:
		t.TimelineInfo = info
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, errUnparsable):
		return nil, err
	}
	t.lacksInfo = !ends.tail.has(timelineName)

	infoErr := err
	if err := t.findLast(ctx, ends); err != nil {
		return nil, err
	}
	switch {
	case infoErr == nil:
	case t.Last.Number > 0:
		if err := t.recoverInfo(ctx, all); err != nil {
			return nil, err
		}
	case errors.Is(infoErr, fs.ErrPermission):
		return nil, infoErr
	default:
		return nil, unusable
	}

	findings, err := r.readFindings(ctx, ends.tail)
	if err == nil {
		err = t.endAtFirstHole(ctx, findings)
	}
	if err != nil {
		return nil, err
	}
	t.findings = slices.DeleteFunc(findings, func(f finding) bool { return f.Segment < t.first || f.Segment > t.Last.Number })

	for _, b := range slices.Backward(all) {
		if executed, err := b.executed(); err == nil && b.ClusterID == t.ClusterID && b.Taken.After(t.Started.Time) && executed.Reaches(t.Start) {
			t.backups = append(t.backups, b)
		}
	}
	return t, nil
}

// findLast finds the oldest segment, and the newest one that is not damaged.
func (t *Timeline) findLast(ctx context.Context, ends timelineEnds) error {
	t.first, t.Last = 1, t.start()
	for objects, isWhole := ends.tail, false; ; isWhole = true {
		described := objects.segments(true)
		for _, number := range slices.Backward(described) {
			segment, err := t.Segment(ctx, number)
			if err == nil {
				t.first, t.Last = min(number, ends.head.segments(true)[0]), segment
				break
			}
			if !errors.Is(err, ErrDamaged) {
				return err
			}
			t.Damage = cmp.Or(t.Damage, err)
		}

		if next := t.Last.Number + 1; t.Last.Number > 0 || len(described) == 0 || isWhole {
			t.undescribed = slices.Contains(objects.segments(false), next) && !slices.Contains(described, next)
			return nil
		}
		var err error
		if objects, err = t.repo.listDir(ctx, t.dir()); err != nil {
			return err
		}
	}
}

// recoverInfo takes from the segments what timeline.json would say. That is the oldest object of a timeline, and so the
// first that a bucket's lifecycle rule deletes or moves to cold storage.
func (t *Timeline) recoverInfo(ctx context.Context, all []*Backup) error {
	first, err := t.nextReadable(ctx, t.first)
	if err != nil {
		return err
	}
	t.Start, t.Started, t.Reason = first.Before, first.From, "not known, because the first "+timelineName+" was lost"

	if origin := t.Last.Origin; origin != nil {
		t.Cluster, t.Started, t.History = origin.Cluster, origin.Started, origin.History
	} else if i := slices.IndexFunc(all, func(b *Backup) bool { return b.ClusterID == t.ClusterID }); i >= 0 {
		t.Cluster = all[i].Cluster
	}
	return nil
}

// ReplaceLostInfo stores timeline.json again if it was deleted, because 0.6 cannot use a timeline without it.
func (t *Timeline) ReplaceLostInfo(ctx context.Context) error {
	if !t.lacksInfo {
		return nil
	}
	if err := t.repo.createJSON(ctx, t.dir()+"/"+timelineName, t.TimelineInfo); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	t.lacksInfo = false
	return nil
}
