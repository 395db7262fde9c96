package fence

import (
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// observation is a probe of the server, with its time on the holder's clock.
type observation struct {
	state.Observation
	at          time.Duration
	earlierRuns state.NodeRuns  // had begun before the probe
	voterTimes  state.NodeTimes // at the start of the probe
}

// observationHistory tracks the primary's GTIDs for the voters. After the primary has failed, they tell which
// transactions a replica must have.
type observationHistory struct {
	last observation
	// settled is an observation whose transactions have all been acknowledged. last may not be one, because MariaDB's
	// GTID position includes commits that still wait for semi-sync.
	settled observation
	// settling replaces settled after settleTime, on a busy server where some commit is always waiting.
	settling observation
	// MariaDB's position also includes a commit that cannot write the binary log, and so does not wait for semi-sync yet.
	// previous is what settled was before its position last changed. It is kept until no commit is found in progress, and
	// reported in place of settled while commitStuck is set.
	previous    observation
	commitStuck bool
	// lastProgress is when a commit was last acknowledged, or none was waiting.
	lastProgress time.Duration
}

// settleTime is longer than any commit waits for healthy replicas.
const settleTime = 30 * time.Second

// add records a probe of the primary. It updates h.lastProgress, the last time that a commit was acknowledged or none
// was waiting. It also updates h.settled, the newest probe whose transactions are all taken to be acknowledged by
// semi-sync replicas. If some commit is always waiting, a probe qualifies once it is older than settleTime.
func (h *observationHistory) add(obs observation) {
	commitsWaiting := obs.SemiSync.On && obs.SemiSync.Waiting > 0
	if !commitsWaiting || h.last.Reachable && obs.SemiSync.Acknowledged != h.last.SemiSync.Acknowledged {
		h.lastProgress = obs.at
	}
	h.last = obs
	switch {
	case !commitsWaiting || !h.settled.Reachable:
		h.settle(obs)
		h.settling = observation{}
	case !h.settling.Reachable:
		h.settling = obs
	case obs.at-h.settling.at > settleTime:
		h.settle(h.settling)
		h.settling = obs
	}
}

func (h *observationHistory) settle(obs observation) {
	if obs.Executed != h.settled.Executed {
		h.previous, h.commitStuck = h.settled, false
	}
	h.settled = obs
}

// mayHaveStuckCommit reports whether a new probe shows that MariaDB's position has stopped advancing under semi-sync, and
// its last commit is not yet known to be complete.
func (h *observationHistory) mayHaveStuckCommit(obs *state.Observation) bool {
	return obs.Flavor == "mariadb" && obs.Executed == h.settled.Executed && h.allWaitedSincePrevious(obs.SemiSync)
}

// allWaitedSincePrevious reports whether a replica has acknowledged every commit that completed after h.previous.
func (h *observationHistory) allWaitedSincePrevious(now state.SemiSync) bool {
	before := h.previous.SemiSync
	return semiSyncActive(before) && semiSyncActive(now) && now.Unacknowledged == before.Unacknowledged
}

// noteCommitsInProgress records how many sessions were committing after mayHaveStuckCommit reported true.
func (h *observationHistory) noteCommitsInProgress(count int) {
	h.commitStuck = count > 0
	if count == 0 {
		h.previous = observation{}
	}
}

func semiSyncActive(s state.SemiSync) bool { return s.On && !s.FellBackToAsync }

// stalled reports whether commits were waiting for a semi-sync acknowledgement at the last probe, and none had been
// acknowledged since the probe before it.
func (h *observationHistory) stalled() bool { return h.last.at > h.lastProgress }

// report returns the primary's GTIDs and semi-sync state, to be sent with a lease renewal. It returns nil before the
// first probe.
func (h *observationHistory) report(now time.Duration) *model.LastSeen {
	if !h.last.Reachable {
		return nil
	}

	settled := &h.settled
	if h.commitStuck && h.allWaitedSincePrevious(h.last.SemiSync) {
		settled = &h.previous
	}
	return &model.LastSeen{
		Ago:            now - h.last.at,
		GTIDsOlderBy:   h.last.at - settled.at,
		EarlierRuns:    settled.earlierRuns,
		GTIDsReadAt:    settled.voterTimes,
		Executed:       settled.Executed,
		Replicated:     settled.Replicated,
		ServerID:       h.last.ServerID,
		SemiSyncActive: !h.last.Writable() || semiSyncActive(h.last.SemiSync),
		AckWait:        h.last.at - h.lastProgress,
	}
}
