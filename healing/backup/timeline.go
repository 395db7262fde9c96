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
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	timelineVersion = 1
	timelinePrefix  = "binlogs-"
	timelineName    = "timeline.json"
)

// TimelineInfo is the content of timeline.json.
type TimelineInfo struct {
	Version   int    `json:"version"`
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	Number    int    `json:"number"`
	// Started is when the primary had the transactions of Start. The first segment continues from there.
	Started state.Stamp `json:"started"`
	Start   gtidset.Set `json:"gtid_executed"`
	Reason  string      `json:"reason"`        // why the previous timeline could not continue
	IsGap   bool        `json:"gap,omitempty"` // no operator has caused that
	// History identifies the last restore and the last `resilver accept`. After either, a GTID may name another
	// transaction than before.
	History string `json:"history,omitempty"`
}

// Timeline is one gapless series of segments in the binary log archive, as of the time when it was listed.
type Timeline struct {
	TimelineInfo
	// Last is the newest segment. If there is none, it has the number 0 and describes the timeline's start.
	Last Segment
	// Damage is why the newest segment in the store cannot be read or follows a hole, if so. Last is then an earlier one.
	Damage error

	hasHole     bool // the segments after Last follow a transaction that the archive lacks
	undescribed bool // the segment after Last has its transactions, but no description

	repo     *Repository
	siblings []*Timeline // all of its cluster, including itself, by number
	first    int         // the number of the oldest segment that has not expired
	missing  []int       // the segments that lack an object, in ascending order
	findings []finding   // against segments that have not expired
	backups  []*Backup   // those that may belong to it, oldest first
}

func (t *TimelineInfo) dir() string {
	return fmt.Sprintf("%s%s-%04d", timelinePrefix, t.ClusterID, t.Number)
}

// Location returns the timeline's directory.
func (t *Timeline) Location() string { return strings.TrimSuffix(t.repo.String(), "/") + "/" + t.dir() }

// start returns the segment that stands for the timeline's start.
func (t *TimelineInfo) start() Segment {
	return Segment{Before: t.Start, After: t.Start, Until: t.Started}
}

// StartTimeline creates a timeline without segments. The error is fs.ErrExist if its number is taken.
func (r *Repository) StartTimeline(ctx context.Context, info TimelineInfo) (*Timeline, error) {
	info.Version = timelineVersion
	if err := r.createJSON(ctx, info.dir()+"/"+timelineName, info); err != nil {
		return nil, fmt.Errorf("start timeline %d: %w", info.Number, err)
	}
	return &Timeline{TimelineInfo: info, Last: info.start(), repo: r, first: 1}, nil
}

// Timelines returns the timelines of all clusters in the store, oldest first. It leaves out those whose timeline.json is
// damaged or of a later release.
func (r *Repository) Timelines(ctx context.Context) ([]*Timeline, error) {
	listed, err := r.readStore(ctx)
	return listed.timelines, err
}

// listing is the result of listing the whole store once.
type listing struct {
	backups    []*Backup   // newest first
	timelines  []*Timeline // see [Repository.Timelines]
	unreadable []string    // the directories of the other timelines
}

func (r *Repository) readStore(ctx context.Context) (l listing, _ error) {
	dirs, err := r.listDirs(ctx, "")
	if err != nil {
		return listing{}, err
	}
	if l.backups, err = r.listIn(ctx, dirs); err != nil {
		return listing{}, err
	}

	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if !strings.HasPrefix(dir, timelinePrefix) {
			continue
		}
		t := &Timeline{repo: r}
		err := r.readJSON(ctx, dir+"/"+timelineName, maxSegmentJSONBytes, &t.TimelineInfo)
		if errors.Is(err, errUnparsable) || errors.Is(err, fs.ErrNotExist) || err == nil && (t.Version != timelineVersion || t.dir() != dir) {
			l.unreadable = append(l.unreadable, dir)
			continue
		}
		if err == nil {
			err = t.load(ctx, dirs[dir], l.backups)
		}
		if err != nil {
			return listing{}, err
		}
		l.timelines = append(l.timelines, t)
	}

	l.timelines = orderByCluster(l.timelines)
	return l, nil
}

// orderByCluster sorts the clusters by the start of their last timelines. Within a cluster the number counts, because a
// clock may have been wrong.
func orderByCluster(timelines []*Timeline) []*Timeline {
	slices.SortFunc(timelines, func(a, b *Timeline) int { return a.Number - b.Number })
	byCluster := map[string][]*Timeline{}
	for _, t := range timelines {
		byCluster[t.ClusterID] = append(byCluster[t.ClusterID], t)
	}
	for _, t := range timelines {
		t.siblings = byCluster[t.ClusterID]
	}
	return slices.Concat(slices.SortedFunc(maps.Values(byCluster), func(a, b []*Timeline) int {
		return cmp.Or(a[len(a)-1].Started.Compare(b[len(b)-1].Started.Time), cmp.Compare(a[0].ClusterID, b[0].ClusterID))
	})...)
}

// end returns the last time that the timeline can restore. After a wrong clock, Last may claim times of a later timeline.
func (t *Timeline) end() state.Stamp {
	end := t.Last.Until
	for _, later := range t.siblings {
		if later.Number > t.Number && later.Started.Before(end.Time) {
			end = later.Started
		}
	}
	return end
}

// load finds the timeline's segments among objects, and its backups among all.
func (t *Timeline) load(ctx context.Context, objects contents, all []*Backup) error {
	described, stored := map[int]bool{}, map[int]bool{}
	for name := range objects {
		if number, isJSON, ok := parseSegmentName(name); ok && isJSON {
			described[number] = true
		} else if ok {
			stored[number] = true
		}
	}

	t.first, t.Last = 1, t.start()
	numbers := slices.Sorted(maps.Keys(described))
	for _, number := range slices.Backward(numbers) {
		segment, err := t.Segment(ctx, number)
		if err == nil {
			t.first, t.Last = numbers[0], segment
			break
		}
		if !errors.Is(err, ErrDamaged) {
			return err
		}
		t.Damage = cmp.Or(t.Damage, err)
	}
	t.undescribed = stored[t.Last.Number+1] && !described[t.Last.Number+1]

	findings, err := t.repo.readFindings(ctx, t.dir(), objects)
	if err == nil {
		err = t.endAtFirstHole(ctx, findings)
	}
	if err != nil {
		return err
	}
	t.findings = slices.DeleteFunc(findings, func(f finding) bool { return f.Segment < t.first || f.Segment > t.Last.Number })

	for number := t.first; number <= t.Last.Number; number++ {
		if !described[number] || !stored[number] {
			t.missing = append(t.missing, number)
		}
	}

	for _, b := range slices.Backward(all) {
		if executed, err := b.executed(); err == nil && b.ClusterID == t.ClusterID && b.Taken.After(t.Started.Time) && executed.Reaches(t.Start) {
			t.backups = append(t.backups, b)
		}
	}
	return nil
}

// parseSegmentName returns the number of the segment to which an object belongs.
func parseSegmentName(name string) (number int, isJSON, ok bool) {
	if len(name) <= segmentDigits {
		return 0, false, false
	}
	number, err := strconv.Atoi(name[:segmentDigits])
	rest := name[segmentDigits:]
	return number, rest == ".json", err == nil && number > 0 && (rest == ".json" || strings.Contains(rest, segmentSuffix))
}

func (b *Backup) executed() (gtidset.Set, error) { return gtidset.Parse(b.Executed) }

// HasBackup reports whether a backup has been taken since the timeline began. The archive may not have reached it yet.
func (t *Timeline) HasBackup() bool { return len(t.backups) > 0 }

// Backups returns the backups from which the timeline may continue, oldest first.
//
// GTIDs alone cannot show that, because MariaDB may use them again. So a backup must also have been taken between the
// timeline's start and its end.
func (t *Timeline) Backups() []*Backup {
	return slices.DeleteFunc(slices.Clone(t.backups), func(b *Backup) bool {
		executed, _ := b.executed()
		return b.Taken.After(t.Last.Until.Time) || !executed.Position().Subset(t.Last.After)
	})
}

// ExpireTimelines deletes the segments of this cluster that are not needed to restore to any time within keep. Call it
// after [Repository.Expire]. It leaves a timeline alone while a restore holds it.
//
// Manual and held backups stay for ever, and so do not keep segments beyond that window.
func (r *Repository) ExpireTimelines(ctx context.Context, clusterID string, keep time.Duration, now time.Time) error {
	timelines, err := r.Timelines(ctx)
	if err != nil || clusterID == "" || keep <= 0 {
		return err
	}
	timelines = slices.DeleteFunc(timelines, func(t *Timeline) bool { return t.ClusterID != clusterID })

	for i, t := range timelines {
		// The newest timeline stays even if archiving was turned off, but loses its segments.
		if expireErr := t.expire(ctx, keep, i == len(timelines)-1, now); expireErr != nil {
			err = errors.Join(err, fmt.Errorf("delete expired segments in %s: %w", t.Location(), expireErr))
		}
	}
	return err
}

// expire deletes the segments that no restore to a time within keep needs, oldest first.
func (t *Timeline) expire(ctx context.Context, keep time.Duration, isNewest bool, now time.Time) error {
	if held, err := t.repo.hasLiveMarker(ctx, t.dir(), holdPrefix, now); held || err != nil {
		return err
	}
	firstKept, err := t.firstNeeded(ctx, keep, now)
	if err != nil {
		return err
	}
	whole := firstKept > t.Last.Number && !isNewest

	objects, err := t.repo.listDir(ctx, t.dir())
	if err != nil {
		return err
	}
	// Descriptions go first, so that an interrupted run leaves no segment that seems to lack its transactions.
	names := slices.Sorted(maps.Keys(objects))
	for _, descriptions := range []bool{true, false} {
		for _, name := range names {
			number, isJSON, ok := parseSegmentName(name)
			if ok && isJSON == descriptions && (whole || number < min(firstKept, t.Last.Number)) {
				if err := t.repo.store.Delete(ctx, t.dir()+"/"+name); err != nil {
					return err
				}
			}
		}
	}
	findings, err := t.repo.readFindings(ctx, t.dir(), objects)
	if err == nil {
		err = t.repo.withdrawFindings(ctx, t.dir(), findings, func(f finding) bool { return whole || f.Segment < min(firstKept, t.Last.Number) })
	}
	if err != nil || !whole {
		return err
	}

	lapsed, err := t.repo.readMarkers(ctx, t.dir(), objects, holdPrefix)
	if err != nil {
		return err
	}
	return errors.Join(t.repo.deleteMarkers(ctx, lapsed), t.repo.store.DeleteUnfinished(ctx, t.dir()), t.repo.store.Delete(ctx, t.dir()+"/"+timelineName))
}

// firstNeeded returns the oldest segment that a restore to a time within keep may need.
func (t *Timeline) firstNeeded(ctx context.Context, keep time.Duration, now time.Time) (int, error) {
	windowStart := now.Add(-keep)
	if t.Last.Until.Before(windowStart) {
		return t.Last.Number + 1, nil
	}

	bases, err := t.bases(ctx)
	if err != nil {
		return 0, err
	}
	var base *Backup
	for _, b := range bases {
		// An operator may delete a manual backup at any time.
		if base == nil || b.Scheduled && b.Judge(model.BackupEvidence{}).coversWindow(keep, now) {
			base = b
		}
	}
	if base == nil {
		return t.first, nil
	}
	executed, _ := base.executed()
	return t.search(ctx, func(s Segment) bool { return !executed.Reaches(s.After) || !s.Until.Before(windowStart) })
}
