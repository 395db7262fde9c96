package fence

import (
	"time"

	"resilver/watchdog/model"
)

// shutdownTracker tracks a writable server that refuses connections while its process still runs.
//
// Such a server is not fenced yet. Its shutdown ends the wait for semi-sync acknowledgements, and
// clients that are still connected then receive an OK for commits that no replica has.
type shutdownTracker struct {
	since   time.Duration // when the shutdown was first seen; 0 if there is none
	drained bool          // its clients were disconnected beforehand
	urgent  bool          // it must be killed now, not only when the lease ends
}

// observe records a probe that found the server shutting down, and reports whether it counts as
// fenced. If it does not by the end of the lease, it is killed. renewed is when the last successful
// renewal was sent.
func (s *shutdownTracker) observe(at, renewed, interval time.Duration, seen *observationHistory) (fenced bool) {
	if s.since == 0 {
		s.since = at
	}

	switch {
	case s.drained:
		return true
	case seen.stalled():
		s.urgent = true
		return false
	case renewed > s.since:
		// No commit was stalled, the node is not isolated, and no new commit starts.
		return true
	}

	// Without semi-sync no commit waits, and a shutdown begins by interrupting all clients.
	return seen.last.Reachable && !seen.last.SemiSync.On && at-s.since >= 2*interval
}

// report returns the shutdown state to send with the next renewal.
func (s *shutdownTracker) report() model.Shutdown {
	switch {
	case s.drained:
		return model.ShutdownDrained
	case s.since != 0:
		return model.ShutdownUndrained
	}
	return ""
}
