package replication

import (
	"maps"
	"time"
)

// pauses says how long a step is postponed. The pause doubles with each failure.
type pauses struct{ first, limit time.Duration }

var (
	// shortPauses are the usual ones, because commits may be waiting for this replica.
	shortPauses = pauses{500 * time.Millisecond, 2 * time.Second}
	// longPauses are for steps that log in to the source, which blocks a host after too many broken connections.
	longPauses = pauses{2 * time.Second, 30 * time.Second}
)

func pausesAfter(step Step, err error) pauses {
	if step == earlyReconnect || step.Kind == ChangeSource && !isTransient(err) {
		return longPauses
	}
	return shortPauses
}

// backoff is the one rule for trying again. It is reset when the cause of the failures may have gone.
type backoff struct {
	failures map[Step]failure
	cause    cause
}

// cause is what most failures depend on.
type cause struct {
	epoch            uint64
	primaryReachable bool
}

type failure struct {
	err   error
	pause time.Duration
	until time.Time
}

// postponed returns the steps that must not be tried now, with their errors.
func (b *backoff) postponed(now time.Time, current cause) map[Step]error {
	if current != b.cause {
		b.cause = current
		b.reset(now)
	}
	maps.DeleteFunc(b.failures, func(_ Step, f failure) bool { return now.Sub(f.until) > longPauses.limit })

	steps := map[Step]error{}
	for step, f := range b.failures {
		if now.Before(f.until) {
			steps[step] = f.err
		}
	}
	return steps
}

// reset ends all pauses. The errors are kept, so that they are not logged again.
func (b *backoff) reset(now time.Time) {
	for step, f := range b.failures {
		b.failures[step] = failure{err: f.err, until: now}
	}
}

// note records the outcome of a step, and reports whether that is a new error.
func (b *backoff) note(step Step, err error, now time.Time) (isNew bool) {
	last := b.failures[step]
	if err == nil {
		delete(b.failures, step)
		return false
	}

	bounds := pausesAfter(step, err)
	pause := min(max(2*last.pause, bounds.first), bounds.limit)
	b.failures[step] = failure{err: err, pause: pause, until: now.Add(pause)}
	return last.err == nil || last.err.Error() != err.Error()
}
