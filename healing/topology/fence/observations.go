package fence

import (
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// observation is a look at which the server answered.
type observation struct {
	state.Observation
	at time.Duration
}

// observationHistory are those by which the others know what a replica must have, once the primary is dead.
type observationHistory struct {
	last observation
	// settled is one whose transactions are all acknowledged: MariaDB names those that wait, too. Where
	// some always do, settling becomes that after a while.
	settled, settling observation
	lastProgress      time.Duration // when a commit last got through, or none waited
}

// settleTime is longer than any commit waits whose replicas are well.
const settleTime = 30 * time.Second

func (s *observationHistory) add(now observation) {
	waits := now.SemiSync.On && now.SemiSync.Waiting > 0
	if !waits || s.last.Reachable && now.SemiSync.Acknowledged != s.last.SemiSync.Acknowledged {
		s.lastProgress = now.at
	}
	switch s.last = now; {
	case !waits || !s.settled.Reachable:
		s.settled, s.settling = now, observation{}
	case !s.settling.Reachable:
		s.settling = now
	case now.at-s.settling.at > settleTime:
		s.settled, s.settling = s.settling, now
	}
}

// stalled reports whether commits waited at the last probe, and none was acknowledged since the one before.
func (s *observationHistory) stalled() bool { return s.last.at > s.lastProgress }

// report is nil before the first.
func (s *observationHistory) report(now time.Duration) *model.LastSeen {
	if !s.last.Reachable {
		return nil
	}
	return &model.LastSeen{Ago: now - s.last.at, Before: s.last.at - s.settled.at, Executed: s.settled.Executed, Replicated: s.settled.Replicated,
		ServerID: s.last.ServerID, SemiSyncActive: !s.last.Writable() || s.last.SemiSync.On && !s.last.SemiSync.FellBackToAsync, AckWait: s.last.at - s.lastProgress}
}
