package backup

import (
	"context"
	"errors"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// Window is the period to which a timeline can restore.
type Window struct {
	// Oldest is the oldest backup after which no segment is missing. It is nil if there is none.
	Oldest      *Backup
	From, Until state.Stamp
	// Broken names a missing segment that a backup in the store would need.
	Broken error
}

// String returns the first and the last whole second of a window that has a backup.
func (w Window) String() string {
	until := w.Until.UTC().Truncate(time.Second)
	from := w.From.UTC().Add(time.Second - 1).Truncate(time.Second)
	if from.After(until) {
		from = until
	}
	return from.Format(time.DateTime) + " UTC to " + until.Format(time.DateTime) + " UTC"
}

// Window returns the timeline's restorable window. It judges by the listing and a few descriptions, and reads no
// transactions.
func (t *Timeline) Window(ctx context.Context) (Window, error) {
	first, damage, err := t.firstGapless(ctx)
	if err != nil {
		return Window{}, err
	}

	var window Window
	for _, b := range t.Backups() {
		if executed, _ := b.executed(); !executed.Reaches(first.Before) {
			window.Broken = damage
			continue
		}
		if continues, err := t.continuesFrom(ctx, b); err != nil {
			return Window{}, err
		} else if !continues {
			continue
		}

		window.Oldest, window.From, window.Until = b, b.Taken, t.end()
		if first.From.After(b.Taken.Time) { // the segments of an idle period have expired
			window.From = first.From
		}
		break
	}
	return window, nil
}

// firstGapless returns the oldest segment after which none is missing, and what is wrong with the one before it. damage is
// nil if that has only expired.
func (t *Timeline) firstGapless(ctx context.Context) (first Segment, damage, err error) {
	number := t.first
	if len(t.missing) > 0 {
		number = t.missing[len(t.missing)-1] + 1
		damage = t.missingError(number - 1)
	}
	for ; number <= t.Last.Number; number++ {
		if first, err = t.Segment(ctx, number); !errors.Is(err, ErrDamaged) {
			return first, damage, err
		}
		damage = err
	}
	return Segment{Before: t.Last.After, From: t.Last.Until}, damage, nil
}

// continuesFrom reports whether one of [Timeline.Backups] is a point in the timeline. On MariaDB its GTIDs may only seem
// so. Damage is left for the restore to report.
func (t *Timeline) continuesFrom(ctx context.Context, b *Backup) (bool, error) {
	executed, _ := b.executed()
	holdsAt := func(isAtOrAfter, holds func(Segment) bool) (bool, error) {
		s, err := t.firstSegmentWith(ctx, isAtOrAfter)
		if errors.Is(err, ErrDamaged) {
			return true, nil
		}
		return err == nil && holds(s), err
	}

	// A failover may have discarded the backup's last transactions, and given their sequence numbers to others.
	for _, last := range executed.Position().MariaDB() {
		set := gtidset.FromMariaDB([]gtidset.MariaDBGTID{last})
		ok, err := holdsAt(func(s Segment) bool { return s.After.Reaches(set) }, func(s Segment) bool { return set.Subset(s.After) })
		if !ok {
			return false, err
		}
	}

	// A backup has the rows of a deleted domain, but does not list it. Its transactions would be applied twice.
	listsDomainsOf := func(set gtidset.Set) bool { return set.InDomainsOf(executed).Equal(set) }
	if listsDomainsOf(t.Last.After) {
		return true, nil
	}
	return holdsAt(func(s Segment) bool { return !s.Until.Before(b.Taken.Time) }, func(s Segment) bool { return listsDomainsOf(s.Before) })
}
