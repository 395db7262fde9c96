package rebuild

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// CurrentRecord is the record as it stands.
func (r *Rebuild) CurrentRecord() model.Record {
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := r.journal.Record
	rec.Bytes = max(rec.Bytes, r.bytesCopied)
	rec.Steps, rec.Guards = slices.Clone(rec.Steps), slices.Clone(rec.Guards)
	rec.Outcome, rec.Ended = "", state.Stamp{} // known to all once it is released
	return rec
}

// Progress is what status shows.
func (r *Rebuild) Progress() *state.Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := &state.Progress{
		ID: r.journal.Record.ID, Trigger: r.journal.Record.Trigger, Step: r.journal.Step, Method: r.journal.Record.Method, Donor: r.journal.Record.Donor,
		Bytes: r.bytesCopied, BytesTotal: r.bytesTotal, WaitingFor: r.waitingFor, Hint: r.waitHint,
	}
	if r.journal.Step == state.StepStage {
		if still := r.rate.idleFor(time.Now()); still >= meterWindow {
			p.WaitingFor, p.Hint = fmt.Sprintf("no data received from %s for %s", p.Donor, still.Round(time.Second)), ""
		}
		p.Rate = r.rate.perSecond(time.Now())
		if left := r.bytesTotal - r.bytesCopied; p.Rate > 0 && left >= 0 && r.bytesCopied >= warmUpBytes {
			eta := float64(left) / p.Rate
			p.ETASeconds = &eta
		}
	}
	return p
}

// reportProgress is told by the method how far the copy is.
func (r *Rebuild) reportProgress(done, total int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.opts.OnBytesCopied(max(0, done-r.bytesCopied)) // a method that begins anew counts from where it stands
	r.bytesCopied, r.bytesTotal = done, max(total, done)
	r.rate.add(time.Now(), done)
}

// rateMeter measures a rate over the last few seconds.
type rateMeter struct {
	samples      []rateSample
	done         int64
	lastProgress time.Time // when done was first that much
}

type rateSample struct {
	at   time.Time
	done int64
}

const (
	meterWindow = 10 * time.Second
	warmUpBytes = 1 << 20 // from which on a rate says something of the rest
)

func (m *rateMeter) add(now time.Time, done int64) {
	if m.lastProgress.IsZero() || done != m.done {
		m.lastProgress, m.done = now, done
	}
	m.samples = append(m.samples, rateSample{now, done})
	for len(m.samples) > 2 && now.Sub(m.samples[0].at) > meterWindow {
		m.samples = m.samples[1:]
	}
}

// idleFor is for how long nothing has been copied.
func (m *rateMeter) idleFor(now time.Time) time.Duration {
	if m.lastProgress.IsZero() {
		return 0
	}
	return now.Sub(m.lastProgress)
}

// perSecond is the rate in bytes per second, 0 where it is not known yet.
func (m *rateMeter) perSecond(now time.Time) float64 {
	if len(m.samples) < 2 {
		return 0
	}
	first, last := m.samples[0], m.samples[len(m.samples)-1]
	seconds := now.Sub(first.at).Seconds()
	if seconds <= 0 {
		return 0
	}
	return float64(last.done-first.done) / seconds
}

// setWaiting says what the rebuild waits for, and what ends that; empty: it gets on.
func (r *Rebuild) setWaiting(what, cure string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waitingFor, r.waitHint = what, cure
}
