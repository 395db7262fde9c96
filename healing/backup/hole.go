package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/gtids"
)

// MayFollowHole reports whether a transaction may be missing before some of the segment's. On MySQL, 0.6 overlooked some DDL
// and went on archiving. Such a segment never had all of the primary's transactions, which shows in its Until: that is not
// the time of a sample, but stays at its last commit.
func (s *Segment) MayFollowHole() bool {
	if s.Gapless || len(s.Commits) == 0 || len(s.After.MariaDB()) > 0 {
		return false
	}
	return !s.Until.After(s.From.Time) || !s.Until.After(time.Unix(s.Commits[len(s.Commits)-1].Second, 0))
}

// RecordHole stores a finding that the archive lacks a transaction that precedes an archived one, and ends the timeline
// before the latter. It is for a hole that only a server's log shows.
func (t *Timeline) RecordHole(ctx context.Context, missing, archived gtidset.GTID) error {
	number, err := t.search(ctx, func(s Segment) bool { return s.After.Contains(archived) })
	if err != nil {
		return err
	}
	f := holeFinding(number, missing.String())
	if err := t.repo.createFinding(ctx, t.dir(), f, false); err != nil {
		return err
	}
	return t.endAtHole(ctx, f)
}

func holeFinding(segment int, missing string) finding {
	f := newFinding(model.FaultHole, fmt.Sprintf("%0*d", segmentDigits, segment), "the archive lacks "+gtids.Abbreviate(missing)+
		", which resilver 0.6 left out, so this timeline cannot restore this segment or a later one", "")
	f.Segment = segment
	return f
}

// endAtFirstHole ends the timeline before the first hole that the findings or the segments show.
func (t *Timeline) endAtFirstHole(ctx context.Context, findings []finding) error {
	if err := t.endAtSkippedNumber(ctx); err != nil {
		return err
	}
	for _, f := range findings {
		if f.Kind == model.FaultHole && f.Segment <= t.Last.Number {
			return t.endAtHole(ctx, f)
		}
	}
	return nil
}

// endAtSkippedNumber ends the timeline before a hole that its GTID sets show. It needs no finding, so it also protects a
// restore without a cluster. A skipped number is no hole if the primary had skipped it too.
func (t *Timeline) endAtSkippedNumber(ctx context.Context) error {
	if !t.Last.MayFollowHole() {
		return nil
	}

	for skipped := t.Last.After.Skipped().Subtract(t.Start.Skipped()); !skipped.IsEmpty(); {
		skippedBy := func(s Segment) gtidset.Set { return s.After.Skipped().Intersect(skipped) }
		number, err := t.search(ctx, func(s Segment) bool { return !skippedBy(s).IsEmpty() })
		if err != nil {
			return err
		}

		switch s, err := t.Segment(ctx, number); {
		case errors.Is(err, ErrDamaged):
			return t.endAtHole(ctx, holeFinding(number, skipped.String()))
		case err != nil:
			return err
		case s.MayFollowHole():
			return t.endAtHole(ctx, holeFinding(number, skippedBy(s).String()))
		default:
			skipped = skipped.Subtract(skippedBy(s))
		}
	}
	return nil
}

// endAtHole makes Last the newest readable segment before that of f. Everything that reads or extends the timeline then
// treats the later ones as damaged, and the earlier ones stay restorable.
func (t *Timeline) endAtHole(ctx context.Context, f finding) error {
	last := t.start()
	for number := f.Segment - 1; number >= t.first && last.Number == 0; number-- {
		if s, err := t.Segment(ctx, number); err == nil {
			last = s
		} else if !errors.Is(err, ErrDamaged) {
			return err
		}
	}
	t.Last, t.Damage, t.hasHole, t.undescribed = last, t.findingError(f), true, false
	return nil
}
