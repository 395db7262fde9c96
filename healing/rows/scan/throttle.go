package scan

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// dutyCycleDivisor makes the primary read for a tenth of the time, unless the scan is in a hurry.
const dutyCycleDivisor = 10

// A primary that reads much slower than at its best is also slow for its clients. The scan then lengthens its pauses,
// and finally waits for overloadPause. The slowdowns are factors.
const (
	slowdownToBackOff = 2.0
	slowdownToPause   = 6.0
	overloadPause     = 20 * time.Second
)

// minRateSeconds is the shortest read from which a rate is computed.
const minRateSeconds = 0.2

// minRateChunkBytes is the least average chunk size at which the read rate reflects the primary's load. Small
// tables and small chunks are slow per byte on an idle server too.
const minRateChunkBytes = 256 << 10

// readRate tracks how fast the primary reads, in bytes per second.
type readRate struct {
	best    float64
	current float64
}

// pauseAfter returns how long the scan should pause after a batch of chunks, and whether the primary is overloaded. The
// pause is proportional to the time that the primary took to read the batch. It is shorter if the parameter hurry is
// true. It is longer if the primary reads much more slowly than at its best, or if the scan would exceed maxRate bytes
// per second. The comparison itself already pauses for half of the read time, so that much is subtracted.
func (r *readRate) pauseAfter(batch model.Checksums, maxRate int64, hurry bool) (pause time.Duration, overloaded bool) {
	pausePerSecondRead := float64(dutyCycleDivisor - 1)
	if hurry {
		pausePerSecondRead = 0.5
	}
	seconds := batch.Seconds * pausePerSecondRead

	if batch.Seconds >= minRateSeconds && batch.Bytes >= max(1, int64(len(batch.Chunks))*minRateChunkBytes) {
		slowdown := r.update(float64(batch.Bytes) / batch.Seconds)
		if slowdown >= slowdownToPause {
			return overloadPause, true
		}
		if slowdown >= slowdownToBackOff {
			seconds *= slowdown
		}
	}

	if maxRate > 0 {
		seconds = max(seconds, float64(batch.Bytes)/float64(maxRate)-batch.Seconds)
	}
	return time.Duration((seconds - batch.Seconds/2) * float64(time.Second)), false
}

// update adds the primary's latest read speed to the running average r.current. It returns how many times slower that
// average is than the best one so far.
func (r *readRate) update(bytesPerSecond float64) (slowdown float64) {
	if r.current == 0 {
		r.current = bytesPerSecond
	}
	r.current = (r.current + bytesPerSecond) / 2 // smooth out a single unusual batch
	r.best = max(r.current, r.best*0.999)        // a lasting slowdown becomes the new normal
	return r.best / r.current
}

// errPrimaryChanged interrupts a comparison after a switchover or failover.
var errPrimaryChanged = errors.New("the primary has changed")

// interruption wraps an error that stops a comparison, but is not caused by the table that is being compared.
type interruption struct{ error }

func (i *interruption) Unwrap() error { return i.error }

// pauseAfterBatch sleeps after a batch of chunks, to limit the load on the primary. It returns an error as soon as the
// comparison must stop, or must give way to more urgent work.
func (s *Scanner) pauseAfterBatch(ctx context.Context, primary string, batch model.Checksums) error {
	settings := s.opts.Settings()
	s.mu.Lock()
	pause, overloaded := s.readRate.pauseAfter(batch, settings.MaxRate, s.inHurryLocked(settings.Interval))
	s.waitReason = ""
	if overloaded {
		s.waitReason = fmt.Sprintf("reads on the primary %s are several times slower than before", primary)
	}
	s.mu.Unlock()

	end := time.Now().Add(pause)
	for {
		if err := s.checkMayContinue(primary); err != nil {
			return err
		}
		left := time.Until(end)
		if left <= 0 {
			return nil
		}
		if err := retry.Wait(ctx, min(left, time.Second)); err != nil {
			return err
		}
	}
}

// checkMayContinue returns why a running comparison with primary must stop, or nil.
func (s *Scanner) checkMayContinue(primary string) error {
	current, err := s.currentPrimary()

	settings := s.opts.Settings()
	s.mu.Lock()
	interrupt := s.applyExcludeLocked(settings) || s.shouldInterruptLocked(settings.Interval)
	s.mu.Unlock()

	switch {
	case err != nil:
		return err
	case interrupt || s.urgentWorkArrived():
		return errPreempted
	case current != primary:
		return errPrimaryChanged
	}
	return nil
}
