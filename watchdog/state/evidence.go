package state

import "time"

// committingWindow is how recently the GTID set must have grown for a server to count as committing.
const committingWindow = 3 * time.Second

// evidence is what consecutive probes show about writes, beyond the latest observation.
type evidence struct {
	// lastProbeOutdated is true while probes fail, if mysqld is known to have changed since the last successful one.
	lastProbeOutdated bool
	committedAt       time.Time // when the GTID set was last seen to have grown
}

// next returns e updated with what has happened to mysqld between two probes: the previous successful one (last) and
// the current one (obs). If obs succeeded, it sets committedAt if transactions were committed in between. If obs
// failed, it sets lastProbeOutdated if mysqld has exited, restarted or been set read-only in between.
func (e evidence) next(last, obs *Observation) evidence {
	if obs.Reachable {
		e.lastProbeOutdated = false
		if last.Run().Same(obs.Run()) && last.Executed != obs.Executed {
			e.committedAt = obs.At
		}
		return e
	}

	// With socket activation the socket file outlives mysqld, so only the service manager shows a restart.
	exited := obs.Host != nil && obs.Host.Service != nil && obs.Host.Service.PID == 0
	restarted := obs.Partial.SocketCreatedAt.After(last.At)
	setReadOnly := obs.Partial.ReadOnly && last.Writable()
	if exited || restarted || setReadOnly {
		e.lastProbeOutdated = true
	}
	return e
}

// addTo sets the report's Committing field if the probe obs succeeded, and its NotSeenWritable field if obs failed.
// last is the most recent probe that mysqld answered.
func (e evidence) addTo(report *Report, last, obs *Observation) {
	if obs.Reachable {
		report.Committing = !e.committedAt.IsZero() && obs.At.Sub(e.committedAt) < committingWindow
	} else {
		report.NotSeenWritable = e.lastProbeOutdated || !last.Writable()
	}
}

// LastProbeOutdated reports whether mysqld has exited, restarted or been set read-only since the last successful probe.
// If so, callers must not use that probe's result in place of the probes that are failing now.
func (m *Memory) LastProbeOutdated() bool { return m.evidence.lastProbeOutdated }
