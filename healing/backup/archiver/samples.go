package archiver

import (
	"slices"
	"sync"
	"time"

	"resilver/watchdog/gtidset"
)

// maxSamples limits the memory while the archive is stuck. Beyond it, the older commit times become less precise.
const maxSamples = 1800

// sample is a GTID set that the primary had, from the first time that it was read until the last.
type sample struct {
	executed    gtidset.Set
	from, until time.Time
}

// sampleLog holds the samples that have not been archived yet. Each has all transactions of the earlier ones.
type sampleLog struct {
	mu      sync.Mutex
	samples []sample
}

func (l *sampleLog) add(executed gtidset.Set, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now = now.Round(0) // the times are compared with those of other nodes

	if len(l.samples) > 0 {
		switch last := &l.samples[len(l.samples)-1]; {
		case now.Before(last.until), !executed.Reaches(last.executed): // the clock was set, or the server has lost commits
			l.samples = nil
		case executed.Equal(last.executed):
			last.until = now
			return
		}
	}

	if len(l.samples) >= maxSamples {
		for i := range maxSamples / 2 {
			l.samples[i] = l.samples[2*i+1]
		}
		l.samples = l.samples[:maxSamples/2]
	}
	l.samples = append(l.samples, sample{executed: executed, from: now, until: now})
}

// list returns the samples, oldest first.
func (l *sampleLog) list() []sample {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.samples)
}

func (l *sampleLog) clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.samples = nil
}

// dropBefore forgets the samples that ended before t.
func (l *sampleLog) dropBefore(t time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.samples = slices.DeleteFunc(l.samples, func(s sample) bool { return s.until.Before(t) })
}

// commitClock assigns commit times to transactions in log order.
//
// The time in the log is not enough. MariaDB logs when a statement began, any client can choose that time, and a
// transaction from an external source has that source's. So the time is confined to the period between the last sample
// that lacks the transaction and the first that has it.
type commitClock struct {
	samples  []sample // the last one has every transaction that is asked for
	earliest time.Time
}

func (c *commitClock) timeOf(gtid gtidset.GTID, logged time.Time) time.Time {
	for len(c.samples) > 1 && !c.samples[0].executed.HasReached(gtid) {
		c.earliest = later(c.earliest, c.samples[0].until)
		c.samples = c.samples[1:]
	}

	// A time far in the future says nothing. It must not move the later transactions of a long period to its end.
	if latest := c.samples[0].from; logged.After(latest.Add(maxClockSkew)) {
		return c.earliest
	} else if logged.After(latest) {
		logged = latest
	}
	c.earliest = later(c.earliest, logged)
	return c.earliest
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
