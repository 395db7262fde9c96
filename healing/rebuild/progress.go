package rebuild

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/stall"
)

// CurrentRecord returns a snapshot of the history entry while the rebuild runs.
func (r *Rebuild) CurrentRecord() model.Record {
	r.mu.Lock()
	defer r.mu.Unlock()

	rec := r.journal.Record
	rec.Bytes = max(rec.Bytes, r.bytesCopied)
	rec.Steps = slices.Clone(rec.Steps)
	rec.Guards = slices.Clone(rec.Guards)

	// Hide the outcome: it is published only when the cluster's rebuild lease is released.
	rec.Outcome = ""
	rec.Ended = state.Stamp{}
	return rec
}

// Progress returns what `resilver status` shows about the rebuild.
func (r *Rebuild) Progress() *state.Progress {
	r.mu.Lock()
	defer r.mu.Unlock()

	p := &state.Progress{
		ID:           r.journal.Record.ID,
		Trigger:      r.journal.Record.Trigger,
		Step:         r.journal.Step,
		Method:       r.journal.Record.Method,
		Donor:        r.journal.Record.Donor,
		Bytes:        r.bytesCopied,
		BytesTotal:   r.bytesTotal,
		WaitingFor:   r.waitingFor,
		Hint:         r.waitHint,
		StillServing: r.stillServing,
	}
	if r.activity.Elapsed >= activityShownAfter {
		p.Activity = r.activity.String()
	}
	if r.journal.Step == state.StepKeep && r.uploaded.total > 0 {
		r.uploaded.describe(p, time.Now())
	}
	if r.journal.Step == state.StepReplay {
		p.Activity = r.replayed.String()
	}
	if r.journal.Step != state.StepStage {
		return p
	}

	if idle := r.rate.idleFor(time.Now()); idle >= meterWindow && p.WaitingFor == "" {
		p.WaitingFor = fmt.Sprintf("no data received from %s for %s", cmp.Or(p.Donor, "the backup"), idle.Round(time.Second))
		p.Hint = ""
	}

	p.Rate = r.rate.perSecond(time.Now())
	remaining := r.bytesTotal - r.bytesCopied
	if p.Rate > 0 && remaining >= 0 && r.bytesCopied >= warmUpBytes {
		eta := float64(remaining) / p.Rate
		p.ETASeconds = &eta
	}
	return p
}

// setWaiting sets what the rebuild waits for and how to fix it. Empty strings clear both.
func (r *Rebuild) setWaiting(reason, hint string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waitingFor = reason
	r.waitHint = hint
}

// setActivity sets the long-running work that the current step waits for. The zero value clears it.
func (r *Rebuild) setActivity(status stall.Status) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.activity = status
}

// reportProgress records how many bytes of the clone have been transferred (done) and are expected (total), and updates
// the transfer rate. Clone methods call it while they run.
func (r *Rebuild) reportProgress(done, total int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.opts.OnBytesCopied(max(0, done-r.bytesCopied)) // done decreases when a method starts again
	r.bytesCopied = done
	r.bytesTotal = max(total, done)
	r.rate.add(time.Now(), done)
}

const (
	activityShownAfter = 3 * time.Second // shorter work needs no explanation

	meterWindow = 10 * time.Second
	warmUpBytes = 1 << 20 // below this, the transfer has hardly begun and its rate predicts nothing
)

// rateMeter measures the transfer rate over the last meterWindow.
type rateMeter struct {
	samples      []rateSample
	done         int64
	lastProgress time.Time // when done last changed
}

type rateSample struct {
	at   time.Time
	done int64
}

// add records a sample: doneBytes is the total that had been transferred at the given time. It drops the samples that
// are older than meterWindow, but keeps at least two.
func (m *rateMeter) add(now time.Time, doneBytes int64) {
	if m.lastProgress.IsZero() || doneBytes != m.done {
		m.lastProgress = now
		m.done = doneBytes
	}
	m.samples = append(m.samples, rateSample{at: now, done: doneBytes})
	for len(m.samples) > 2 && now.Sub(m.samples[0].at) > meterWindow {
		m.samples = m.samples[1:]
	}
}

// idleFor returns the time since the byte count last changed.
func (m *rateMeter) idleFor(now time.Time) time.Duration {
	if m.lastProgress.IsZero() {
		return 0
	}
	return now.Sub(m.lastProgress)
}

// perSecond returns the rate in bytes per second, or 0 if there are too few samples.
func (m *rateMeter) perSecond(now time.Time) float64 {
	if len(m.samples) < 2 {
		return 0
	}
	first := m.samples[0]
	last := m.samples[len(m.samples)-1]
	seconds := now.Sub(first.at).Seconds()
	if seconds <= 0 {
		return 0
	}
	return float64(last.done-first.done) / seconds
}
