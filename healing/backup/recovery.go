package backup

import (
	"context"
	"errors"
	"fmt"
	"io"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
)

// ErrDiscarded means that a replay has shown its backup not to be a point in the timeline.
var ErrDiscarded = errors.New("transactions that a failover has discarded")

// Recovery is the plan of a point-in-time restore: a backup, and the archived transactions to apply to it.
type Recovery struct {
	Backup Judged
	// Timeline is nil if the backup has everything that is archived, and more.
	Timeline *Timeline
	Point
	// Warnings say why the restore may fail, or have less than the operator expects. They omit the backup's faults.
	Warnings []string

	firstSegment int
}

// lastNeeded returns the number of the last segment that the restore reads.
func (rec *Recovery) lastNeeded() int {
	if rec.lastCount == 0 {
		return rec.lastSegment.Number - 1
	}
	return rec.lastSegment.Number
}

// Segments returns how many segments the restore reads.
func (rec *Recovery) Segments() int { return max(0, rec.lastNeeded()-rec.firstSegment+1) }

// TimelineNumber returns the number of the timeline that the restore reads, or 0.
func (rec *Recovery) TimelineNumber() int {
	if rec.Timeline == nil {
		return 0
	}
	return rec.Timeline.Number
}

// Hold keeps the segments from expiring until release is called. The backup needs [Backup.HoldWhileRestoring].
func (rec *Recovery) Hold(ctx context.Context) (release func(), err error) {
	if rec.Timeline == nil {
		return func() {}, nil
	}
	if release, err = rec.Timeline.repo.holdUntilReleased(ctx, rec.Timeline.dir()); err != nil {
		return nil, fmt.Errorf("hold timeline %d: %w", rec.Timeline.Number, err)
	}
	return release, nil
}

// Source returns the transactions between the backup and the target. It verifies each segment, and that they form a chain
// up to the target. Its errors name the segment. progress may be nil; it gets the number of segments that have been read.
func (rec *Recovery) Source(progress func(done, total int64)) binlog.ReplaySource {
	executed, _ := rec.Backup.executed()
	return &replaySource{Recovery: rec, progress: progress, next: rec.firstSegment, inBackup: executed, executed: executed}
}

type replaySource struct {
	*Recovery
	progress func(done, total int64)

	next     int
	previous *Segment
	inBackup gtidset.Set
	executed gtidset.Set // the backup's transactions, and those yielded so far
}

// Next implements [binlog.ReplaySource].
func (r *replaySource) Next(ctx context.Context, w io.Writer) (binlog.Piece, error) {
	for r.next <= r.lastNeeded() {
		piece, err := r.copySegment(ctx, w)
		if err == nil && r.previous.Transactions == 0 {
			r.next, err = r.Timeline.idleAround(ctx, *r.previous, 1)
		}
		r.next = min(r.next, r.lastNeeded()) + 1
		if err == nil && r.progress != nil {
			r.progress(int64(r.next-r.firstSegment), int64(r.Segments()))
		}
		if err != nil || piece.Transactions > 0 {
			return piece, err
		}
	}

	if !r.executed.Reaches(r.Executed) {
		return binlog.Piece{}, archiveDamage{error: fmt.Errorf("the segments in %s lead to %s instead of %s", r.Timeline.Location(), r.executed, r.Executed)}
	}
	return binlog.Piece{}, io.EOF
}

// copySegment writes those transactions of the next segment that the backup lacks, and that precede the target.
func (r *replaySource) copySegment(ctx context.Context, w io.Writer) (binlog.Piece, error) {
	t := r.Timeline
	s, err := t.Segment(ctx, r.next)
	if err != nil {
		return binlog.Piece{}, err
	}
	if r.previous != nil && !s.Before.Equal(r.previous.After) || !r.executed.Reaches(s.Before) {
		return binlog.Piece{}, t.damagedError(s.Number, "it begins at %s, but what precedes it ends at %s", s.Before, r.executed)
	}
	r.previous = &s

	wanted := s.Transactions
	if s.Number == r.lastSegment.Number {
		wanted = r.lastCount
	}
	piece := binlog.Piece{Name: t.segmentName(s.Number), Number: s.Number}
	if wanted == 0 {
		return piece, nil
	}

	var all, copied gtidset.Builder
	count, diverged := 0, false
	err = t.Read(ctx, s, func(log io.Reader) error {
		return binlog.Filter(w, log, func(gtid gtidset.GTID) bool {
			all.Add(gtid)
			diverged = diverged || r.replacesLastOfBackup(gtid)
			if count++; count > wanted || r.inBackup.HasReached(gtid) {
				return false
			}
			copied.Add(gtid)
			piece.Transactions++
			return true
		})
	})
	if err != nil {
		return binlog.Piece{}, err
	}
	if after := s.Before.Union(all.Set()); count != s.Transactions || !after.Equal(s.After) {
		return binlog.Piece{}, t.damagedError(s.Number, "it has %d transactions up to %s, but should have %d up to %s", count, after, s.Transactions, s.After)
	}

	if diverged {
		return binlog.Piece{}, fmt.Errorf("%w: backup %s has %w; name an earlier one from `resilver backup list`",
			ErrUnreachable, r.Backup.ID, ErrDiscarded)
	}

	r.executed = r.executed.Union(copied.Set())
	piece.Executed = r.executed
	return piece, nil
}

// replacesLastOfBackup reports whether a MariaDB transaction has the sequence number at which the backup ends, but is of
// another server. [Timeline.continuesFrom] misses that if the role changes twice within a segment.
func (r *replaySource) replacesLastOfBackup(gtid gtidset.GTID) bool {
	if !gtid.IsMariaDB() {
		return false
	}
	last, _ := r.inBackup.LastInDomain(gtid.MariaDB().Domain)
	return gtid.MariaDB().Sequence == last && !r.inBackup.Contains(gtid)
}
