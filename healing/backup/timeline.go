package backup

import (
	"context"
	"fmt"
	"io/fs"
	"slices"

	"resilver/healing/backup/store"
	"resilver/watchdog/gtidset"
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

// TimelineOrigin is the part of [TimelineInfo] that the segments would not otherwise show.
type TimelineOrigin struct {
	Cluster string      `json:"cluster"`
	Started state.Stamp `json:"started"`
	History string      `json:"history,omitempty"`
}

// Timeline is one gapless series of segments in the binary log archive, as of the time when it was listed. Only
// Segment and Read may be called concurrently.
type Timeline struct {
	TimelineInfo
	// Last is the newest segment. If there is none, it has the number 0 and describes the timeline's start.
	Last Segment
	// Damage is why the newest segment in the store cannot be read or follows a hole, if so. Last is then an earlier one.
	Damage error

	hasHole     bool // the segments after Last follow a transaction that the archive lacks
	undescribed bool // the segment after Last has its transactions, but no description
	lacksInfo   bool // timeline.json is missing

	repo     *Repository
	listed   []*Timeline // all that were listed with it, including itself; each cluster's by number
	first    int         // the number of the oldest segment that has not expired
	findings []finding   // against segments that have not expired
	backups  []*Backup   // those that may belong to it, oldest first

	searched map[int]Segment // the ends of the segments that searches have read
}

func (t *TimelineInfo) dir() string {
	return fmt.Sprintf("%s%s-%04d", timelinePrefix, t.ClusterID, t.Number)
}

// Location returns the timeline's directory.
func (t *Timeline) Location() string { return t.repo.location(t.dir()) }

// start returns the segment that stands for the timeline's start.
func (t *TimelineInfo) start() Segment {
	return Segment{Before: t.Start, After: t.Start, Until: t.Started}
}

// StartTimeline creates a timeline without segments. The error is fs.ErrExist if its number is taken.
func (r *Repository) StartTimeline(ctx context.Context, info TimelineInfo) (*Timeline, error) {
	info.Version = timelineVersion
	// The number is also taken if only segments are left, or if the store would overwrite timeline.json.
	taken, err := r.store.List(ctx, store.Range{Prefix: info.dir() + "/", Limit: 1})
	if len(taken) > 0 {
		err = fs.ErrExist
	}
	if err == nil {
		err = r.createJSON(ctx, info.dir()+"/"+timelineName, info)
	}
	if err != nil {
		return nil, fmt.Errorf("start timeline %d: %w", info.Number, err)
	}
	return &Timeline{TimelineInfo: info, Last: info.start(), repo: r, first: 1, searched: map[int]Segment{}}, nil
}

// Neighbours returns the other timelines that were listed with this one, of any cluster.
func (t *Timeline) Neighbours() []*Timeline {
	return slices.DeleteFunc(slices.Clone(t.listed), func(other *Timeline) bool { return other == t })
}

// siblings returns the listed timelines of its cluster, including itself, by number.
func (t *Timeline) siblings() []*Timeline {
	return slices.DeleteFunc(slices.Clone(t.listed), func(other *Timeline) bool { return other.ClusterID != t.ClusterID })
}

// end returns the last time that the timeline can restore. After a wrong clock, Last may claim times of a later timeline.
func (t *Timeline) end() state.Stamp {
	end := t.Last.Until
	for _, later := range t.siblings() {
		if later.Number > t.Number && later.Started.Before(end.Time) {
			end = later.Started
		}
	}
	return end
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
