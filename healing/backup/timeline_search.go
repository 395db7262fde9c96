package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"time"

	"resilver/watchdog/gtidset"
)

// isUnusable reports whether an error concerns only the one object that was read.
func isUnusable(err error) bool {
	return errors.Is(err, ErrDamaged) || errors.Is(err, fs.ErrPermission)
}

// nextReadable returns the first segment from number on whose description can be read.
func (t *Timeline) nextReadable(ctx context.Context, number int) (Segment, error) {
	for ; ; number++ {
		if segment, err := t.Segment(ctx, number); !isUnusable(err) || number >= t.Last.Number {
			return segment, err
		}
	}
}

// search returns the number of the first segment for which isAtOrAfter holds, or Last.Number+1 if there is none. It must
// hold for all later ones too, and may use only After and Until. The result may be a missing or damaged segment.
func (t *Timeline) search(ctx context.Context, isAtOrAfter func(Segment) bool) (int, error) {
	// Searches share their first steps, and a catalog makes one for each backup.
	return bisect(t.first, t.Last.Number+1, func(number int) (bool, error) {
		end, isKnown := t.searched[number]
		if !isKnown {
			var err error
			if end, err = t.endOf(ctx, number); err != nil {
				return false, err
			}
			t.searched[number] = end
		}
		return isAtOrAfter(end), nil
	})
}

// bisect returns the first number from low to high for which holds does. It assumes that of high.
func bisect(low, high int, holds func(int) (bool, error)) (int, error) {
	for low < high {
		middle := (low + high) / 2
		switch ok, err := holds(middle); {
		case err != nil:
			return 0, err
		case ok:
			high = middle
		default:
			low = middle + 1
		}
	}
	return low, nil
}

// endOf returns a segment's After and Until. Damage must not keep a restore from using the other segments, so the next intact
// one says how a damaged one ends.
func (t *Timeline) endOf(ctx context.Context, number int) (Segment, error) {
	s, err := t.nextReadable(ctx, number)
	if s.Number > number {
		return Segment{After: s.Before, Until: s.From}, err
	}
	return Segment{After: s.After, Until: s.Until}, err
}

// idleAround returns how far the period without transactions extends in which a segment lies: its last segment if direction
// is 1, and its first if it is -1. An idle cluster stores an empty segment every minute, and this reads only the logarithm of
// their number. s is empty.
func (t *Timeline) idleAround(ctx context.Context, s Segment, direction int) (int, error) {
	// It first holds for the segment with the next transaction, or with the previous one.
	isAtOrAfter := func(number int) (bool, error) {
		end, err := t.endOf(ctx, number)
		return end.After.Equal(s.After) == (direction < 0), err
	}

	low, high := t.first, t.Last.Number+1
	for step := direction; s.Number+step >= low && s.Number+step < high; step *= 2 {
		holds, err := isAtOrAfter(s.Number + step)
		if err != nil {
			return 0, err
		}
		if holds {
			high = s.Number + step
		} else {
			low = s.Number + step + 1
		}
	}
	if direction > 0 {
		low = max(low, s.Number+1)
	} else {
		high = min(high, s.Number)
	}

	busy, err := bisect(low, high, isAtOrAfter)
	if direction < 0 {
		return min(s.Number, busy+1), err
	}
	return busy - 1, err
}

// Scan reads the segments of a timeline that have transactions, and may have some from between two times. It calls read for
// several at once, and then visit for each result, newest first, until that returns false. It continues after a segment
// that is damaged or that the store refuses to deliver, and returns all such errors as [ErrDamaged].
func Scan[T any](ctx context.Context, t *Timeline, from, until time.Time, read func(Segment) (T, error), visit func(Segment, T) bool) (damage error) {
	// Commit times are rounded down, and may be a moment after Until.
	isTooOld := func(s Segment) bool { return s.Until.Before(from.Add(-time.Second)) }
	newest, err := t.Last.Number, error(nil)
	if until.Before(t.Last.Until.Time) {
		newest, err = t.search(ctx, func(s Segment) bool { return s.Until.Truncate(time.Second).After(until) })
	}

	type scanned struct {
		Segment
		result T
	}
	for newest = min(newest, t.Last.Number); err == nil && newest >= t.first; {
		var numbers []int
		for ; newest >= t.first && len(numbers) < parallelReads; newest-- {
			numbers = append(numbers, newest)
		}
		batch := readEach(numbers, func(number int) (s scanned, err error) {
			if s.Segment, err = t.Segment(ctx, number); err == nil && s.Transactions > 0 && !isTooOld(s.Segment) {
				s.result, err = read(s.Segment)
			}
			return s, err
		})

		for _, o := range batch {
			switch s := o.value; {
			case isUnusable(o.err):
				damage = errors.Join(damage, archiveDamage{error: o.err})
			case o.err != nil:
				return errors.Join(damage, o.err)
			case isTooOld(s.Segment), s.Transactions > 0 && !visit(s.Segment, s.result):
				return damage
			}
		}
		if oldest := batch[len(batch)-1]; oldest.err == nil && oldest.value.Transactions == 0 {
			newest, err = t.idleAround(ctx, oldest.value.Segment, -1)
			newest--
		}
	}
	return errors.Join(damage, err)
}

// ReadSince calls use with the binary log of each segment, from the first that has one of the transactions to the last of
// the timeline, as [Timeline.Read] does. It fails if any of these segments is missing or damaged.
func (t *Timeline) ReadSince(ctx context.Context, gtids []gtidset.GTID, use func(s Segment, log io.Reader) error) error {
	s, err := t.firstSegmentWith(ctx, func(s Segment) bool { return slices.ContainsFunc(gtids, s.After.Contains) })
	if err != nil {
		return err
	}
	if slices.ContainsFunc(gtids, s.Before.Contains) {
		return t.expiredError(ctx, s.Number-1)
	}

	for {
		last := s.Number
		if s.Transactions == 0 {
			last, err = t.idleAround(ctx, s, 1)
		} else {
			err = t.Read(ctx, s, func(log io.Reader) error { return use(s, log) })
		}
		if err != nil || last >= t.Last.Number {
			return err
		}

		end := s.After
		if s, err = t.Segment(ctx, last+1); err != nil {
			return err
		}
		if !s.Before.Equal(end) {
			return t.damagedError(s.Number, "it begins at %s, but what precedes it ends at %s", s.Before, end)
		}
	}
}
