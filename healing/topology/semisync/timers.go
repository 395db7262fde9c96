package semisync

import (
	"time"

	"resilver/watchdog/state"
)

// maxTimerStep limits what one round adds to a timer. Nothing is known about a longer gap, in which the host may have
// been suspended.
const maxTimerStep = 3 * time.Second

// timer measures how long something has been true in consecutive rounds.
type timer struct {
	last    time.Time // zero while it is false
	elapsed time.Duration
}

// update adds the time since the last update, up to maxTimerStep, if the measured condition still holds. It resets the
// timer if not.
func (t *timer) update(holds bool, now time.Time) {
	switch {
	case !holds:
		*t = timer{}
		return
	case t.running():
		t.elapsed += min(now.Sub(t.last), maxTimerStep)
	}
	t.last = now
}

func (t *timer) running() bool { return !t.last.IsZero() }

// commitWatch measures how long the primary has been unable to complete a protected commit.
type commitWatch struct {
	timer
	acknowledged int // [state.SemiSync.Acknowledged] at the last update
}

// observe updates the timer from the primary's semi-sync status. The timer runs while commits wait or too few semi-sync
// replicas are connected, and restarts whenever a commit is acknowledged.
func (w *commitWatch) observe(record *state.ManagedSemiSync, server state.SemiSync, now time.Time) {
	if server.Acknowledged != w.acknowledged {
		*w = commitWatch{acknowledged: server.Acknowledged}
	}

	// In strict mode, commits wait for an acknowledgement even if no replica is available. The timer also runs while
	// that mode has yet to take effect. The replicas thus get time to connect before it first blocks commits.
	notStrictYet := record.WaitFor < record.Mode.MinWaitFor()
	w.update(server.Waiting > 0 || server.Clients < record.WaitFor || notStrictYet, now)
}

// releaseGap is the longest pause within a releaseSeries.
const releaseGap = 8 * time.Second

// releaseSeries measures for how long commits have had to be released again and again. commitWatch does not see that,
// because each release counts as progress.
type releaseSeries struct {
	first, last time.Time
}

// add notes that the controller has just released commits that were stuck waiting for a semi-sync acknowledgement. If
// it last did so more than releaseGap ago, a new series of releases begins.
func (r *releaseSeries) add(now time.Time) {
	if now.Sub(r.last) > releaseGap {
		r.first = now
	}
	r.last = now
}

// duration returns the time from the first release of the series to the last. In a release, the controller lets commits
// complete that are stuck waiting for a semi-sync acknowledgement. It returns 0 if the last release was more than
// releaseGap ago.
func (r *releaseSeries) duration(now time.Time) time.Duration {
	if now.Sub(r.last) > releaseGap {
		return 0
	}
	return r.last.Sub(r.first)
}
