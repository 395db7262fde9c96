package fence

import (
	"time"

	"resilver/watchdog/state"
)

// A failover must know whether the primary's GTIDs were read after a replica had restarted. The age in a renewal cannot
// show that: it omits the time in transit, which has no limit if the sender is suspended. So the holder also dates each
// probe on every voter's own clock, using only replies that arrived before the probe. A delay or a paused clock can then
// only make the GTIDs seem older.

// clockSample is the time that a voter has stated in its reply to a renewal.
type clockSample struct {
	voterTime  time.Time
	receivedAt time.Duration // on the holder's clock
}

// noteVoterTime records the time in a reply that has just arrived from the named voter.
func (h *LeaseHolder) noteVoterTime(voter string, voterTime time.Time) {
	if voterTime.IsZero() {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	h.voterClocks[voter] = clockSample{voterTime, h.opts.Clock()}
}

// VoterTimes estimates what each replica's clock shows now. It returns nil if no lease is being enforced.
func (h *LeaseHolder) VoterTimes() state.NodeTimes {
	lease := h.ActiveLease()
	if lease == nil {
		return nil
	}
	return h.voterTimes(lease)
}

// HostUptime returns the time since this host booted.
func (h *LeaseHolder) HostUptime() time.Duration { return h.opts.Clock() }

// voterTimes returns a time that each replica's clock has reached by now. For a replica that has not replied to this
// process yet, the local clock is the only estimate.
func (h *LeaseHolder) voterTimes(lease *LeaseConfig) state.NodeTimes {
	h.mu.Lock()
	defer h.mu.Unlock()

	times := state.NodeTimes{}
	for _, m := range lease.Members {
		if m.Name == lease.Node || m.Arbiter {
			continue
		}
		reached := time.Now()
		if sample, replied := h.voterClocks[m.Name]; replied {
			elapsed := h.opts.Clock() - sample.receivedAt
			reached = sample.voterTime.Add(elapsed - maxDrift(elapsed))
		}
		times[m.Name] = state.StampOf(reached)
	}
	return times
}
