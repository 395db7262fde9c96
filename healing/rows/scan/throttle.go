package scan

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// The primary reads for one part in so many of the time, unless somebody waits for it.
const dutyCycleDivisor = 10

// Where the primary takes so many times as long for the same as at its best, others are slowed
// down as well: it gets longer rests, and then is left alone for a while.
const (
	slowdownToBackOff = 2.0
	slowdownToPause   = 6.0
	overloadPause     = 20 * time.Second
)

// minRateSeconds is for how many seconds it must have read for their number to say something.
const minRateSeconds = 0.2

// minRateChunkBytes is the least average chunk size at which the read rate reflects the primary's load. Small
// tables and small chunks are slow per byte on an idle server too.
const minRateChunkBytes = 256 << 10

// readRate is how fast the primary reads, in bytes a second.
type readRate struct {
	best, current float64
}

// pauseAfter is how long it rests after a batch, beside what a comparison does by itself: for half as
// long as the primary has read.
func (p *readRate) pauseAfter(batch model.Checksums, maxRate int64, hurry bool) (rest time.Duration, busy bool) {
	usual := float64(dutyCycleDivisor - 1)
	if hurry {
		usual = 0.5
	}
	seconds := batch.Seconds * usual
	if batch.Seconds >= minRateSeconds && batch.Bytes >= max(1, int64(len(batch.Chunks))*minRateChunkBytes) {
		speed := float64(batch.Bytes) / batch.Seconds
		if p.current == 0 {
			p.current = speed
		}
		p.current = (p.current + speed) / 2   // a single batch may have met with anything
		p.best = max(p.current, p.best*0.999) // what is slower for good becomes usual
		switch times := p.best / p.current; {
		case times >= slowdownToPause:
			return overloadPause, true
		case times >= slowdownToBackOff:
			seconds *= times
		}
	}
	if maxRate > 0 {
		seconds = max(seconds, float64(batch.Bytes)/float64(maxRate)-batch.Seconds)
	}
	return time.Duration((seconds - batch.Seconds/2) * float64(time.Second)), false
}

// errPrimaryChanged ends a comparison whose primary is another server now.
var errPrimaryChanged = errors.New("the primary has changed")

// interruption ends a comparison for a reason that is not its table's.
type interruption struct{ error }

func (i *interruption) Unwrap() error { return i.error }

// pauseAfterBatch waits after a batch, and for what must not be disturbed; an error ends the comparison.
func (s *Scanner) pauseAfterBatch(ctx context.Context, primary string, batch model.Checksums) error {
	set := s.opts.Settings()
	s.mu.Lock()
	pause, busy := s.readRate.pauseAfter(batch, set.MaxRate, s.inHurryLocked(set.Interval))
	s.waitReason = ""
	if busy {
		s.waitReason = fmt.Sprintf("reads on the primary %s are several times slower than before", primary)
	}
	s.mu.Unlock()
	for end := time.Now().Add(pause); ; {
		now, err := s.currentPrimary()
		set = s.opts.Settings()
		s.mu.Lock()
		asked := s.applyExcludeLocked(set) || s.shouldInterruptLocked(set.Interval)
		s.mu.Unlock()
		switch {
		case err == nil && (asked || s.urgentWorkArrived()):
			err = errPreempted
		case err == nil && now != primary:
			err = errPrimaryChanged
		}
		left := time.Until(end)
		if err != nil || left <= 0 {
			return err
		}
		if err := retry.Wait(ctx, min(left, time.Second)); err != nil {
			return err
		}
	}
}
