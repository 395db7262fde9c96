package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// period is a calendar unit of which one backup is kept.
type period struct {
	name  string
	count func(config.Backup) int
	// start returns the first day of the period that is later periods after the one with that date.
	start func(date time.Time, later int) time.Time
}

var periods = []period{{
	name:  "weekly",
	count: func(cfg config.Backup) int { return cfg.KeepWeekly },
	start: func(date time.Time, later int) time.Time {
		sinceMonday := (int(date.Weekday()) + 6) % 7
		return time.Date(date.Year(), date.Month(), date.Day()-sinceMonday+7*later, 0, 0, 0, 0, time.UTC)
	},
}, {
	name:  "monthly",
	count: func(cfg config.Backup) int { return cfg.KeepMonthly },
	start: func(date time.Time, later int) time.Time {
		return time.Date(date.Year(), date.Month()+time.Month(later), 1, 0, 0, 0, 0, time.UTC)
	},
}}

// markerPrefix begins the names of the period's holds. Every release honours them like any other hold that expires.
func (p period) markerPrefix() string { return holdPrefix + p.name + "-" }

// PeriodicHold says that a backup is kept for its week or its month.
type PeriodicHold struct {
	Period string      `json:"period"` // weekly or monthly
	Until  state.Stamp `json:"until"`
}

// HoldPeriodic holds one scheduled backup of each calendar week and month, until backup.keep_weekly more weeks or
// backup.keep_monthly more months have passed. Call it before [Repository.Expire].
//
// The hold is all that keeps such a backup, so it binds nodes with other settings too. No hold is ever shortened: it
// only moves to a better backup of the same period.
func (r *Repository) HoldPeriodic(ctx context.Context, clusterID string, cfg config.Backup, now time.Time) error {
	if clusterID == "" || cfg.KeepWeekly <= 0 && cfg.KeepMonthly <= 0 {
		return nil
	}
	dirs, err := r.listDirs(ctx)
	if err != nil {
		return err
	}
	backups, _, err := r.loadAll(ctx, dirs.backups)
	if err != nil {
		return err
	}

	// Cold storage is where old backups are meant to go. A younger one would follow it there, and may be worse.
	for _, b := range backups {
		b.isCold = false
	}

	zone := cfg.Zone()
	for _, p := range periods {
		byEnd := map[time.Time][]candidate{}
		for _, b := range slices.Backward(backups) {
			if p.count(cfg) > 0 && b.mayExpire(clusterID, now) {
				end := p.start(b.Taken.In(zone), 1+p.count(cfg))
				byEnd[end] = append(byEnd[end], candidate{b.Judge(model.BackupEvidence{}), dirs.backups[b.dir]})
			}
		}
		for _, end := range slices.SortedFunc(maps.Keys(byEnd), time.Time.Compare) {
			if until := time.Date(end.Year(), end.Month(), end.Day(), 0, 0, 0, 0, zone); until.After(now) {
				err = errors.Join(err, p.holdBest(ctx, byEnd[end], until))
			}
		}
	}
	return err
}

// candidate is a backup with the objects in its directory.
type candidate struct {
	Judged
	objects contents
}

func (c candidate) isStored() bool { return c.checkSize(c.objects) == nil }

// rank is higher for the backup that is more worth keeping.
func (c candidate) rank() (rank int) {
	for _, holds := range []bool{c.isStored(), c.IsUsable(), c.IsGood(), c.Incomplete == nil} {
		if rank *= 2; holds {
			rank++
		}
	}
	return rank
}

// replaces reports whether c is better than other, and lacks nothing that a restore of other would have.
func (c candidate) replaces(other candidate) bool {
	return c.rank() > other.rank() && (c.Incomplete == nil || other.Incomplete != nil || !other.isStored())
}

// holdBest holds the best of one period's backups, which are oldest first. Among equals it takes the oldest, so that
// later backups do not change the choice.
func (p period) holdBest(ctx context.Context, candidates []candidate, until time.Time) error {
	best := slices.MaxFunc(candidates, func(a, b candidate) int { return a.rank() - b.rank() })
	if !best.isStored() {
		return nil
	}
	name := p.markerPrefix() + until.UTC().Format("20060102T1504Z") + ".json"
	if !best.objects.has(name) {
		if err := best.createHold(ctx, name, marker{Reason: "backup.keep_" + p.name, Expires: state.StampOf(until)}); err != nil {
			return err
		}
	}

	// Otherwise a fault that recurs would keep every backup of the period.
	for _, c := range candidates {
		if best.replaces(c) {
			if err := p.release(ctx, c, until); err != nil {
				return fmt.Errorf("release the %s hold of backup %s: %w", p.name, c.ID, err)
			}
		}
	}
	return nil
}

// release deletes the period's holds on c, except those that outlast until.
func (p period) release(ctx context.Context, c candidate, until time.Time) error {
	markers, err := c.repo.readMarkers(ctx, c.dir, c.objects, p.markerPrefix())
	if err != nil {
		return err
	}
	maps.DeleteFunc(markers, func(_ string, m marker) bool { return m.liveAt(until) })
	return c.repo.deleteMarkers(ctx, markers)
}

// periodOf returns the period for which the marker with this object name holds the backup, or "" for any other hold.
func (b *Backup) periodOf(name string, m marker) string {
	for _, p := range periods {
		if strings.HasPrefix(name, b.dir+"/"+p.markerPrefix()) && !m.Expires.IsZero() {
			return p.name
		}
	}
	return ""
}
