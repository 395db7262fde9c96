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
const share = 10

// Where the primary takes so many times as long for the same as at its best, others are slowed
// down as well: it gets longer rests, and then is left alone for a while.
const (
	slower  = 2.0
	tooSlow = 6.0
	alone   = 20 * time.Second
)

// telling is for how many seconds it must have read for their number to say something.
const telling = 0.2

// minRateChunkBytes is the least average chunk size at which the read rate reflects the primary's load. Small
// tables and small chunks are slow per byte on an idle server too.
const minRateChunkBytes = 256 << 10

// readRate is how fast the primary reads, in bytes a second.
type readRate struct {
	best, now float64
}

// after is how long it rests after a batch, beside what a comparison does by itself: for half as
// long as the primary has read.
func (p *readRate) after(batch model.Checksums, maxRate int64, hurry bool) (rest time.Duration, busy bool) {
	usual := float64(share - 1)
	if hurry {
		usual = 0.5
	}
	seconds := batch.Seconds * usual
	if batch.Seconds >= telling && batch.Bytes >= max(1, int64(len(batch.Chunks))*minRateChunkBytes) {
		speed := float64(batch.Bytes) / batch.Seconds
		if p.now == 0 {
			p.now = speed
		}
		p.now = (p.now + speed) / 2       // a single batch may have met with anything
		p.best = max(p.now, p.best*0.999) // what is slower for good becomes usual
		switch times := p.best / p.now; {
		case times >= tooSlow:
			return alone, true
		case times >= slower:
			seconds *= times
		}
	}
	if maxRate > 0 {
		seconds = max(seconds, float64(batch.Bytes)/float64(maxRate)-batch.Seconds)
	}
	return time.Duration((seconds - batch.Seconds/2) * float64(time.Second)), false
}

// errElsewhere ends a comparison whose primary is another server now.
var errElsewhere = errors.New("the primary has changed")

// interruption ends a comparison for a reason that is not its table's.
type interruption struct{ error }

func (i *interruption) Unwrap() error { return i.error }

// rest waits after a batch, and for what must not be disturbed; an error ends the comparison.
func (s *Scanner) rest(ctx context.Context, primary string, batch model.Checksums) error {
	set := s.o.Settings()
	s.mu.Lock()
	pause, busy := s.pace.after(batch, set.MaxRate, s.hurries(set.Interval))
	s.why = ""
	if busy {
		s.why = fmt.Sprintf("reads on the primary %s are several times slower than before", primary)
	}
	s.mu.Unlock()
	for end := time.Now().Add(pause); ; {
		now, err := s.primary()
		set = s.o.Settings()
		s.mu.Lock()
		asked := s.exclude(set) || s.interrupted(set.Interval)
		s.mu.Unlock()
		switch {
		case err == nil && (asked || s.urgentWorkArrived()):
			err = errOvertaken
		case err == nil && now != primary:
			err = errElsewhere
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
