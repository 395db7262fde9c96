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
// An SQL statement must have made it writable, and a former primary must have been read-only or a replica in between.
// former lists the server UUIDs of former primaries.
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

// isSuperseded reports whether another server has become the primary since this one was made writable, either by
// replacing it or by an operator's choice.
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
	started      time.Time
	previousStop time.Time // start of the preceding downtime; zero if unknown
	madeWritable time.Time // zero unless a statement made the server writable
	downSince    time.Time // zero while the server is up
}

// SameStart reports whether two start times belong to the same mysqld process. They vary slightly, because
// uptime is counted in whole seconds.
func SameStart(a, b time.Time) bool { return a.Sub(b).Abs() <= 2*time.Second }

// next returns u updated with the probe obs. last is the most recent earlier probe that mysqld answered. A period
// without probes counts as downtime only if the host booted during it, since mysqld can run without its sidecar.
func (u uptime) next(last, obs *Observation, bootedAt time.Time) uptime {
	if !obs.Reachable {
		if obs.Failure == FailureDown && u.downSince.IsZero() {
			u.downSince = obs.At
		}
		return u
	}

	firstProbe := u.started.IsZero() // of this sidecar process
	if !SameStart(obs.StartedAt, u.started) {
		stoppedAt := u.downSince
		if firstProbe && !last.At.IsZero() && last.At.Before(bootedAt) {
			stoppedAt = last.At
		}

		u = uptime{started: obs.StartedAt}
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

// ago returns how long ago something happened that was the given number of seconds old when n sent its report.
func (n *NodeView) ago(seconds float64) time.Duration {
	return n.Age + time.Duration(seconds*float64(time.Second))
}

// restartWindow is how long a restarted primary yields to a server that was promoted during its downtime.
// After that it keeps its role.
const restartWindow = time.Minute

// RestartConditions returns [JustRestarted] if this node's mysqld restarted less than restartWindow before at, and
// another server has been promoted since it went down. A server that was already writable before then does not count.
// It returns nil if a statement has made this server writable since the restart.
func (m *Memory) RestartConditions(v View, at time.Time, maxAge time.Duration) []Condition {
	if !m.uptime.madeWritable.IsZero() || !m.uptime.restarted() || at.Sub(m.uptime.started) >= restartWindow {
		return nil
	}

	promoted := v.NamesWhere(func(name string, n NodeView) bool {
		return name != v.Self && v.promoted(n, maxAge) && n.WritableSeconds > 0 && n.ago(n.WritableSeconds) <= at.Sub(m.uptime.previousStop)
	})
	if len(promoted) == 0 {
		return nil
	}
	return []Condition{{ID: JustRestarted, Node: promoted[0]}}
}

// promotedDuringDowntimeOf reports whether n was made writable while primary was down, and primary has just
// restarted without being promoted again.
func (n *NodeView) promotedDuringDowntimeOf(primary NodeView) bool {
	const tolerance = 3 * time.Second // both times come from periodic probes, in whole seconds

	sinceStart := primary.ago(primary.UptimeSeconds)
	justRestarted := primary.WritableSeconds == 0 && primary.DowntimeSeconds > 0 && sinceStart < restartWindow

	sincePromotion := n.ago(n.WritableSeconds) + tolerance
	downtime := time.Duration(primary.DowntimeSeconds * float64(time.Second))
	duringDowntime := sincePromotion >= sinceStart && sincePromotion <= sinceStart+tolerance+downtime

	return n.WritableSeconds > 0 && justRestarted && duringDowntime
}
