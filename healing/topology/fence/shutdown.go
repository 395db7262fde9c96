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

// observe records a probe that found mysqld shutting down, and reports whether the server counts as fenced. Fenced
// means that it can no longer give a client an OK for a commit that no replica has. A server that is not fenced by the
// end of the primary lease is killed. If commits are stuck waiting for semi-sync, observe sets s.urgent, which has the
// server fenced at once. The parameter at is the time of the probe. The parameter renewed is when the last successful
// lease renewal was sent, and interval is the time between renewals. The parameter seen holds the earlier probes.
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
		// No commit was stuck, and no new one can start. A renewal since the shutdown began shows that the node is not
		// isolated.
		return true
	}

	// Without semi-sync no commit waits, and a shutdown begins by interrupting all clients.
	return seen.last.Reachable && !seen.last.SemiSync.On && at-s.since >= 2*interval
}

// report returns whether mysqld is shutting down, and whether its clients were disconnected (drained) first. It returns
// "" if there is no shutdown. The result is sent with the next lease renewal.
func (s *shutdownTracker) report() model.Shutdown {
	switch {
	case s.drained:
		return model.ShutdownDrained
	case s.since != 0:
		return model.ShutdownUndrained
	}
	return ""
}
