package fence

import (
	"slices"
	"time"

	"resilver/watchdog/state"
)

// Release 0.6 names no runs of mysqld; see runs.go. To tell such a peer whether the primary's GTIDs were read after a
// replica had restarted, the holder dates each probe on every voter's own clock. It uses only replies that arrived before
// the probe, so a delay or a paused clock can only make the GTIDs seem older.

// maxClockSamples is how many replies of each voter are kept. They must reach back to the start of a probe, which may be
// a recent health check of the sidecar.
const maxClockSamples = 16

// clockSample is the time that a voter has stated in its reply to a renewal.
type clockSample struct {
	voterTime time.Time
	// receivedAt is on the monotonic clock, like the time of a probe. Options.Clock would add a suspension that came after
	// the probe.
	receivedAt time.Time
}

// noteVoterTime records the time in a reply that has just arrived from the named voter.
func (h *LeaseHolder) noteVoterTime(voter string, voterTime time.Time) {
	if voterTime.IsZero() {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	samples := slices.Insert(h.voterClocks[voter], 0, clockSample{voterTime, time.Now()})
	h.voterClocks[voter] = samples[:min(len(samples), maxClockSamples)]
}

// VoterTimes estimates what each replica's clock shows now. It returns nil if no lease is being enforced.
func (h *LeaseHolder) VoterTimes() state.NodeTimes {
	lease := h.ActiveLease()
	if lease == nil {
		return nil
	}
	return h.voterTimesAt(lease, time.Now())
}

// HostUptime returns the time since this host booted.
func (h *LeaseHolder) HostUptime() time.Duration { return h.opts.Clock() }

// voterTimesAt returns a time that each replica's clock had reached at the local time t. For a replica that had not
// replied to this process by then, the local clock is the only estimate.
func (h *LeaseHolder) voterTimesAt(lease *LeaseConfig, t time.Time) state.NodeTimes {
	h.mu.Lock()
	defer h.mu.Unlock()

	times := state.NodeTimes{}
	for _, m := range lease.Members {
		if m.Name == lease.Node || m.Arbiter {
			continue
		}

		reached := t
		for _, sample := range h.voterClocks[m.Name] {
			if elapsed := t.Sub(sample.receivedAt); elapsed >= 0 {
				reached = sample.voterTime.Add(elapsed - maxDrift(elapsed))
				break
			}
		}
		times[m.Name] = state.StampOf(reached)
	}
	return times
}
