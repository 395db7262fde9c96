package state

import (
	"slices"
	"time"
)

// promotion detects whether this node's server is being promoted externally. The result goes into the node's
// report, which [NextPrimary] uses. Being made writable is not enough: the server may have been replaced
// since, or be a replica under maintenance.
type promotion struct {
	seenAsReplica   bool     // seen read-only or replicating since it was last the primary
	earlierReplicas []string // UUIDs of its replicas at that time
	wasWritable     bool     // writable at the last probe, and not yet replaced
	superseded      bool     // continuously writable since before another server replaced it
	promoted        bool     // the result at the last probe
}

// update records whether, as of the probe obs, this node's server is being promoted from outside resilver. former lists
// the server UUIDs of former primaries.
func (p *promotion) update(v View, former []string, obs *Observation, maxAge time.Duration) {
	p.promoted = p.detect(v, former, obs, maxAge)
}

// detect updates p with the probe obs, and reports whether this node's server is being promoted from outside resilver.
// For that, an SQL statement must have made it writable. If the server is a former primary, it must also have been seen
// read-only or replicating since it lost that role. The parameter former lists the server UUIDs of former primaries.
func (p *promotion) detect(v View, former []string, obs *Observation, maxAge time.Duration) bool {
	if !obs.Reachable {
		return false
	}

	isPrimary := v.Primary != nil && v.Primary.ServerUUID == obs.ServerUUID
	isFormer := slices.Contains(former, obs.ServerUUID)
	if obs.Writable() && isFormer && p.wasWritable {
		p.seenAsReplica = false
		p.superseded = true
	}
	p.wasWritable = obs.Writable() && !isFormer
	p.superseded = p.superseded && obs.Writable() && isFormer

	receiving := slices.ContainsFunc(obs.Sources, func(src SourceStatus) bool {
		return src.Receiver.Running == ThreadRunning
	})
	switch {
	case !obs.Writable(), !isPrimary && receiving:
		p.seenAsReplica = true
		p.earlierReplicas = obs.Attached
		return false
	case isPrimary:
		p.seenAsReplica = false
	case len(obs.Sources) > 0 && v.PrimaryAvailable(maxAge) && !p.gainedReplica(obs):
		return false // maintenance: replication is paused, and no replica was repointed here
	}
	return obs.MadeWritable && (p.seenAsReplica || !isFormer)
}

// isSuperseded reports whether another server has become the primary since this node's server was made writable. That
// is so if this server has stayed writable while it lost the primary role (p.superseded). It is also so if an operator
// chose the current primary (Primary.By), and this server has not been seen as a replica.
func (p *promotion) isSuperseded(cluster ClusterRecord) bool {
	chosenByOperator := cluster.Primary != nil && cluster.Primary.By != ""
	return p.superseded || !p.seenAsReplica && chosenByOperator
}

// gainedReplica reports whether a new replica has connected since this server was last a replica itself.
func (p *promotion) gainedReplica(obs *Observation) bool {
	isNew := func(uuid string) bool { return !slices.Contains(p.earlierReplicas, uuid) }
	return p.seenAsReplica && slices.ContainsFunc(obs.Attached, isNew)
}

// uptime is the timeline of the current mysqld process. If two servers are writable, it shows whether one was
// made writable while the other was down, which distinguishes a promotion from maintenance.
type uptime struct {
	run          Run
	started      time.Time
	previousStop time.Time // start of the preceding downtime; zero if unknown
	madeWritable time.Time // zero unless a statement made the server writable
	downSince    time.Time // zero while the server is up
}

// next returns u updated with the probe obs. u tracks when mysqld stopped, started and was made writable. The parameter
// last is the previous successful probe. A period without probes counts as downtime only if the host booted during it,
// since mysqld can run without its sidecar.
func (u uptime) next(last, obs *Observation, bootedAt time.Time) uptime {
	if !obs.Reachable {
		if obs.Failure == FailureDown && u.downSince.IsZero() {
			u.downSince = obs.At
		}
		return u
	}

	firstProbe := u.started.IsZero() // of this sidecar process
	if !obs.Run().Same(u.run) {
		stoppedAt := u.downSince
		if firstProbe && !last.At.IsZero() && last.At.Before(bootedAt) {
			stoppedAt = last.At
		}

		u = uptime{run: obs.Run(), started: obs.StartedAt}
		if stoppedAt.Before(obs.StartedAt) {
			u.previousStop = stoppedAt
		}
	}
	u.downSince = time.Time{}

	switch {
	case !obs.MadeWritable:
		u.madeWritable = time.Time{}
	case u.madeWritable.IsZero() && firstProbe: // the change was not observed, so assume the earliest time
		u.madeWritable = u.started
	case u.madeWritable.IsZero():
		u.madeWritable = obs.At
	}
	return u
}

// restarted reports whether the server is known to have been down before its current start.
func (u uptime) restarted() bool { return !u.previousStop.IsZero() }

// addTo sets the report's uptime, preceding downtime, and time since mysqld was made writable. They are durations
// rather than times, because the nodes' clocks differ.
func (u uptime) addTo(report *Report, now time.Time) {
	if u.started.IsZero() {
		return
	}

	report.UptimeSeconds = now.Sub(u.started).Seconds()
	if u.restarted() {
		report.DowntimeSeconds = u.started.Sub(u.previousStop).Seconds()
	}
	if !u.madeWritable.IsZero() {
		report.WritableSeconds = now.Sub(u.madeWritable).Seconds()
	}
}

// ago converts an age from n's report, in seconds, into the age now. It adds the time that has passed since the report.
func (n *NodeView) ago(seconds float64) time.Duration {
	return n.Age + time.Duration(seconds*float64(time.Second))
}

// restartWindow is how long a restarted primary yields to a server that was promoted during its downtime.
// After that it keeps its role.
const restartWindow = time.Minute

// RestartConditions returns [JustRestarted] if another server has been promoted since this node's mysqld went down, and
// this mysqld has just restarted. "Just" means less than restartWindow before probedAt. Another server does not count
// if it was already writable before this one went down. The result is nil if an SQL statement has made this server
// writable since the restart.
func (m *Memory) RestartConditions(v View, probedAt time.Time, maxAge time.Duration) []Condition {
	if !m.uptime.madeWritable.IsZero() || !m.uptime.restarted() || probedAt.Sub(m.uptime.started) >= restartWindow {
		return nil
	}

	promoted := v.NamesWhere(func(name string, n NodeView) bool {
		return name != v.Self && v.promoted(n, maxAge) && n.WritableSeconds > 0 && n.ago(n.WritableSeconds) <= probedAt.Sub(m.uptime.previousStop)
	})
	if len(promoted) == 0 {
		return nil
	}
	return []Condition{{ID: JustRestarted, Node: promoted[0]}}
}

// promotedDuringDowntimeOf reports whether n was made writable while the mysqld of oldPrimary was down. It is true only
// if that mysqld has restarted within restartWindow, and no SQL statement has made it writable since.
func (n *NodeView) promotedDuringDowntimeOf(oldPrimary NodeView) bool {
	const tolerance = 3 * time.Second // both times come from periodic probes, in whole seconds

	sinceStart := oldPrimary.ago(oldPrimary.UptimeSeconds)
	justRestarted := oldPrimary.WritableSeconds == 0 && oldPrimary.DowntimeSeconds > 0 && sinceStart < restartWindow

	sincePromotion := n.ago(n.WritableSeconds) + tolerance
	downtime := time.Duration(oldPrimary.DowntimeSeconds * float64(time.Second))
	duringDowntime := sincePromotion >= sinceStart && sincePromotion <= sinceStart+tolerance+downtime

	return n.WritableSeconds > 0 && justRestarted && duringDowntime
}
