package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// Point is the place of a [Target] between the transactions of a timeline.
type Point struct {
	// Executed is the archive's GTID set at the target, and Time is when the cluster had it.
	Executed gtidset.Set
	Time     state.Stamp
	// LastIncluded and FirstExcluded are the transactions on either side of the target. Each is nil if the timeline has
	// none, or if its segment has expired or is damaged.
	LastIncluded, FirstExcluded *model.ArchivedTransaction

	lastSegment Segment
	lastCount   int // how many transactions of lastSegment precede the target
}

// Locate finds a target for which [Repository.FindTimeline] has returned the timeline. It reads up to three segments.
func (t *Timeline) Locate(ctx context.Context, target Target) (p Point, err error) {
	switch {
	case !target.Before.IsZero():
		p, err = t.locateGTID(ctx, target.Before)
	case !target.Time.IsZero():
		p, err = t.locateTime(ctx, target.Time.Truncate(time.Second))
	default:
		p, err = Point{Executed: t.Last.After, Time: t.Last.Until, lastSegment: t.Last, lastCount: t.Last.Transactions}, t.Damage
	}
	if err != nil {
		return p, err
	}

	// A restore may not need the segments of the neighbours.
	if p.LastIncluded == nil {
		p.LastIncluded, err = t.lastIn(ctx, p.Executed)
	}
	if p.FirstExcluded == nil && (err == nil || errors.Is(err, ErrDamaged)) {
		p.FirstExcluded, err = t.firstBeyond(ctx, p.Executed)
	}
	if errors.Is(err, ErrDamaged) {
		err = nil
	}
	return p, err
}

func (t *Timeline) locateGTID(ctx context.Context, before gtidset.GTID) (Point, error) {
	s, err := t.firstSegmentWith(ctx, func(s Segment) bool { return s.After.Contains(before) })
	if err != nil {
		return Point{}, err
	}
	if s.Before.Contains(before) {
		return Point{}, t.expiredError(ctx, s.Number-1)
	}

	p, err := t.cut(ctx, s, func(_ int, gtid gtidset.GTID) bool { return gtid == before })
	switch {
	case err != nil:
		return p, err
	case p.FirstExcluded == nil:
		return p, fmt.Errorf("%w: it has no transaction %s; see `resilver backup transactions`", ErrUnreachable, before)
	}
	p.Time = p.FirstExcluded.Committed
	return p, nil
}

func (t *Timeline) locateTime(ctx context.Context, target time.Time) (Point, error) {
	if t.Last.Number == 0 {
		return t.Locate(ctx, Target{})
	}
	s, err := t.firstSegmentWith(ctx, func(s Segment) bool { return !s.Until.Before(target) })
	if err != nil {
		return Point{}, err
	}
	if target.Before(s.From.Time) {
		return Point{}, t.expiredError(ctx, s.Number-1)
	}

	// A segment may also have transactions that were committed a moment after its Until.
	for s.CountBefore(target) == 0 && s.Number > t.first {
		previous, err := t.firstSegmentWith(ctx, func(other Segment) bool { return other.After.Reaches(s.Before) })
		if err != nil && !errors.Is(err, ErrDamaged) {
			return Point{}, err
		}
		if err != nil || previous.Number >= s.Number || previous.CountBefore(target) == previous.Transactions {
			break
		}
		s = previous
	}

	p := Point{Executed: s.Before, lastSegment: s}
	if count := s.CountBefore(target); count > 0 {
		p, err = t.cut(ctx, s, func(index int, _ gtidset.GTID) bool { return index == count })
	}
	p.Time = state.StampOf(target)
	return p, err
}

// expiredError is for a restore that needs a segment before the oldest one in the store.
func (t *Timeline) expiredError(ctx context.Context, lastExpired int) error {
	return fmt.Errorf("%w: everything up to %s has expired or was deleted; %s", ErrUnreachable, t.segmentName(lastExpired), describeWindows(ctx, []*Timeline{t}))
}

// firstSegmentWith returns the segment that [Timeline.search] finds. It is missing if there is none.
func (t *Timeline) firstSegmentWith(ctx context.Context, isAtOrAfter func(Segment) bool) (Segment, error) {
	number, err := t.search(ctx, isAtOrAfter)
	if err != nil {
		return Segment{}, err
	}
	s, err := t.Segment(ctx, number)
	if !isUnusable(err) || number <= t.first || number >= t.Last.Number {
		return s, err
	}

	// A restore test passes over idle periods, so damage within one must not matter.
	previous, previousErr := t.Segment(ctx, number-1)
	next, nextErr := t.nextReadable(ctx, number+1)
	if previousErr != nil || nextErr != nil || !previous.After.Equal(next.Before) {
		return s, err
	}
	return Segment{Number: number, Before: next.Before, After: next.Before, From: previous.Until, Until: next.From}, nil
}

// cut reads a segment, and returns the point before the first transaction for which isExcluded holds, or else its end.
func (t *Timeline) cut(ctx context.Context, s Segment, isExcluded func(index int, gtid gtidset.GTID) bool) (Point, error) {
	p := Point{lastSegment: s}
	var included gtidset.Builder
	var last gtidset.GTID
	err := t.Read(ctx, s, func(log io.Reader) error {
		return binlog.Filter(io.Discard, log, func(gtid gtidset.GTID) bool {
			switch {
			case p.FirstExcluded != nil:
			case isExcluded(p.lastCount, gtid):
				p.FirstExcluded = &model.ArchivedTransaction{GTID: gtid.String(), Committed: state.StampOf(s.CommitTime(p.lastCount))}
			default:
				included.Add(gtid)
				last = gtid
				p.lastCount++
			}
			return false
		})
	})
	if err != nil {
		return Point{}, err
	}

	p.Executed = s.Before.Union(included.Set())
	if p.lastCount > 0 {
		p.LastIncluded = &model.ArchivedTransaction{GTID: last.String(), Committed: state.StampOf(s.CommitTime(p.lastCount - 1))}
	}
	return p, nil
}

// lastIn returns the last transaction of a set at which a segment ends. Many segments without transactions may follow it.
func (t *Timeline) lastIn(ctx context.Context, executed gtidset.Set) (*model.ArchivedTransaction, error) {
	s, err := t.firstSegmentWith(ctx, func(s Segment) bool { return s.After.Reaches(executed) })
	if err != nil || s.Before.Reaches(executed) {
		return nil, err
	}
	p, err := t.cut(ctx, s, func(int, gtidset.GTID) bool { return false })
	return p.LastIncluded, err
}

// firstBeyond returns the transaction that follows a set at which a segment ends.
func (t *Timeline) firstBeyond(ctx context.Context, executed gtidset.Set) (*model.ArchivedTransaction, error) {
	if executed.Reaches(t.Last.After) {
		return nil, nil
	}
	s, err := t.firstSegmentWith(ctx, func(s Segment) bool { return !executed.Reaches(s.After) })
	if err != nil {
		return nil, err
	}
	p, err := t.cut(ctx, s, func(int, gtidset.GTID) bool { return true })
	return p.FirstExcluded, err
}
