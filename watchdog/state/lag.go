package state

import (
	"cmp"
	"slices"
	"time"
)

// PrimaryFacts is the primary's position according to its last report, which is a few seconds old. It is zero
// if there is no such report.
type PrimaryFacts struct {
	Node      string
	Server    string        // server_uuid
	Executed  string        // empty if it is too long for gossip
	LastGTIDs string        // see [LastGTIDsOf]
	Age       time.Duration // of the report
	// Intermediate is this replica's direct source if that is not the primary.
	Intermediate string
	// SourceLag is the lag of that intermediate source.
	SourceLag Lag
	// OutsideChain is true if this server's replication chain is not known to lead to the primary.
	OutsideChain bool
	// LinkDown is true if neither the primary's sidecar nor its SQL port can be reached. It is set even if there is
	// no report.
	LinkDown bool
}

// primaryFacts returns the primary's GTID position from its gossip report, to measure this node's lag against. If this
// node replicates through another replica, the result includes that replica's name and lag. While the recorded primary
// takes writes, its position is used whatever this node replicates from. The result is zero on the primary itself, and
// if no reachable primary is known.
func primaryFacts(v View, verdict RoleVerdict, maxAge time.Duration) PrimaryFacts {
	name := verdict.Primary
	if name == "" && v.PrimaryAvailable(maxAge) {
		name = v.Primary.Node
	}

	primary, ok := v.Nodes[name]
	if !ok || !primary.Reachable || primary.Node == v.Self {
		return PrimaryFacts{}
	}

	facts := PrimaryFacts{
		Node:      primary.Node,
		Server:    primary.ServerUUID,
		Age:       primary.Age,
		Executed:  primary.Executed,
		LastGTIDs: cmp.Or(primary.LastGTIDs, LastGTIDsOf(primary.Executed, primary.ServerUUID)),

		OutsideChain: verdict.Role != RoleReplica,
	}
	reported := primary.ReportedState()
	hasExternalSource := reported.Has(ExternalSource) || reported.Has(ExternalSourceStopped)
	if primary.Executed != "" && hasExternalSource {
		// The primary replicates from a server outside the cluster, and may write nothing itself. So use the GTIDs of
		// all servers.
		facts.LastGTIDs = LastGTIDs(primary.Executed)
	}
	if source := SourceName(v, v.Self); source != primary.Node {
		facts.Intermediate = source
		if lag := v.Nodes[source].LagSeconds; lag != nil {
			facts.SourceLag = Lag{Behind: time.Duration(*lag * float64(time.Second)), Known: true}
		}
	}
	return facts
}

// reachedBy reports whether the observed replica has applied the primary's transactions up to the given GTID position.
// On MariaDB, a higher sequence number in the same domain usually shows that. But if the replica's chain is not known
// to lead to the primary (p.OutsideChain), the number may come from an unrelated source. Such a replica must list the
// GTIDs themselves, unless it does not log every transaction.
func (p PrimaryFacts) reachedBy(obs *Observation, position string) bool {
	logsEverything := obs.LogBin && obs.LogUpdates && obs.Source().Filters == ""
	if p.OutsideChain && logsEverything {
		return len(missingFrom(obs.Executed, position)) == 0
	}
	return obs.hasAll(position)
}

// backlog measures lag from samples of the primary's position that this server has not reached yet. The
// server's own estimate covers only the SQL thread, and is 0 whenever nothing arrives, whatever the cause.
type backlog struct {
	server      string           // the primary's server_uuid
	newest      string           // the primary's latest position
	lastSampled string           // the position last added to samples
	samples     []positionSample // oldest first
	initialLag  time.Duration    // the lag last seen by an earlier sidecar process
	reportedAt  time.Time        // when the primary's last report arrived
	linkLostAt  time.Time        // the last contact before the link to the primary failed; zero once sampled again

	// savedDataAt is the date of the replica's data when an earlier sidecar process last saw it. The host may have been
	// down since, so the replica may have lacked the first sample for that long. It is zero once the replica has reached
	// that sample, or receives from the primary: its own estimate then covers the outage.
	savedDataAt time.Time
}

// positionSample is the primary's position at a point in time.
type positionSample struct {
	newest string
	at     time.Time
}

// maxSamples bounds the backlog, which is thinned out beyond it. A lag of hours need not be exact to the
// second.
const maxSamples = 64

// next returns b updated with the probe obs of a replica. b holds timed samples of the primary's GTID position, from
// which lag is measured. It adds the primary's current position, and drops the samples that the replica has reached. If
// more than maxSamples remain, it keeps every second one.
func (b backlog) next(obs *Observation, primary PrimaryFacts, now time.Time) backlog {
	src := obs.Source()
	if src == nil {
		return backlog{}
	}

	if primary.Server != "" { // the primary is known, although it may have written nothing yet
		b = b.withSample(primary, src.AutoPosition, now)

		receives := src.Receiver.Running == ThreadRunning && !primary.OutsideChain
		if receives || len(b.samples) == 0 {
			b.savedDataAt = time.Time{}
		}
	}
	for len(b.samples) > 0 && primary.reachedBy(obs, b.samples[0].newest) {
		b.samples = b.samples[1:]
		b.savedDataAt = time.Time{}
	}

	if len(b.samples) > maxSamples {
		var thinned []positionSample
		for i := 0; i < len(b.samples); i += 2 {
			thinned = append(thinned, b.samples[i])
		}
		b.samples = thinned
	}
	return b
}

// withSample returns b with the primary's current GTID position added as a sample, if the position is new and a sample
// is due. The replica's lag is measured from these timed samples. It discards the earlier samples if another server has
// become the primary, or if the primary's GTIDs went backwards. autoPosition is true if the replica uses GTID
// auto-positioning.
func (b backlog) withSample(primary PrimaryFacts, autoPosition bool, now time.Time) backlog {
	sampledAt := cmp.Or(b.linkLostAt, now) // the primary may have been at this position ever since
	b.linkLostAt = time.Time{}

	switch {
	case b.server == "":
		// Transactions missing at the first probe were already missing before, so backdate the sample. Skip it for
		// file-and-position replication, where the replica may never receive those GTIDs.
		b.server = primary.Server
		sampledAt = now.Add(-b.initialLag)
		if !autoPosition {
			b.lastSampled = primary.LastGTIDs
		}
	case primary.Server != b.server || !isAtOrAfter(primary.LastGTIDs, b.newest):
		b = backlog{server: primary.Server}
		sampledAt = now
	}

	b.newest = primary.LastGTIDs
	b.reportedAt = now.Add(-primary.Age)
	if primary.LastGTIDs != b.lastSampled && b.sampleDue(now) {
		b.lastSampled = primary.LastGTIDs
		b.samples = append(slices.Clip(b.samples), positionSample{newest: primary.LastGTIDs, at: sampledAt})
	}
	return b
}

// lastContact returns when this node last heard from the primary, by gossip or by replication. lastEventAt is when the
// last replication event arrived.
func (b backlog) lastContact(lastEventAt time.Time) time.Time {
	if b.reportedAt.After(lastEventAt) {
		return b.reportedAt
	}
	return lastEventAt
}

// sampleDue reports whether it is time to record the primary's GTID position again, for measuring lag. The interval
// between samples grows with the lag.
func (b backlog) sampleDue(now time.Time) bool {
	n := len(b.samples)
	return n == 0 || now.Sub(b.samples[n-1].at) >= now.Sub(b.samples[0].at)/maxSamples
}

// lag returns how far the replica is behind the primary. That is the age of the oldest sample of the primary's GTID
// position that the replica has not reached, or of b.savedDataAt if that is earlier. It is 0 if the replica has reached
// all samples.
func (b backlog) lag(now time.Time) time.Duration {
	if len(b.samples) == 0 {
		return 0
	}

	since := b.samples[0].at
	if !b.savedDataAt.IsZero() && b.savedDataAt.Before(since) {
		since = b.savedDataAt
	}
	return now.Sub(since)
}

// stallAfter is how long a replica may receive nothing from a source that is ahead before that is a fault. By
// default the I/O thread itself notices a dead connection within a minute.
const stallAfter = 30 * time.Second

// activity records when the replica last received and last applied something.
type activity struct {
	readPosition string
	received     time.Time
	applied      time.Time
}

// next updates the times at which the replica last received and last applied something, given the probe obs, and
// returns the result. advanced is true if the replica has applied a transaction since the previous probe.
func (a activity) next(obs *Observation, advanced bool, now time.Time) activity {
	src := obs.Source()
	if src == nil {
		return activity{}
	}

	if a.received.IsZero() || src.Read != a.readPosition || advanced {
		a.readPosition = src.Read
		a.received = now
	}
	if a.applied.IsZero() || advanced {
		a.applied = now
	}
	return a
}

// detectStall updates m.stalled and returns it. A replica is stalled if both threads run, but it has received nothing
// for stallAfter although its source is ahead. It is not stalled if received transactions wait for a lock or a long
// transaction, or if the source itself lags. Reconnecting alone does not end a stall.
func (m *faultMemory) detectStall(obs *Observation, primary PrimaryFacts, now time.Time) bool {
	lag := m.backlog.lag(now)
	if primary.Intermediate != "" {
		lag -= primary.SourceLag.Behind
	}

	sourceStopped := primary.Intermediate != "" && !primary.SourceLag.Known
	if lag <= 0 || sourceStopped || primary.OutsideChain || obs.HasUnapplied() {
		m.stalled = false
		return false
	}

	if lag >= stallAfter && now.Sub(m.activity.received) >= stallAfter {
		m.stalled = true
	}
	return m.stalled
}

// lag returns the replica's lag, which is the largest of three values. The first is the server's own estimate. The
// second is the age of the oldest GTID position of the primary that the replica has not reached. The third is the lag
// of its source, if that is another replica. While the primary is unreachable, the lag is at least the time since the
// last contact. The lag is unknown if the server has no estimate.
func (m *faultMemory) lag(obs *Observation, p PrimaryFacts, now time.Time) Lag {
	src := obs.Source()
	if src == nil || !src.Lag.Known {
		return Lag{}
	}

	behind := max(src.Lag.Behind, m.backlog.lag(now), p.SourceLag.Behind)
	if p.LinkDown && !m.backlog.linkLostAt.IsZero() {
		behind = max(behind, now.Sub(m.backlog.linkLostAt))
	}
	return Lag{Behind: behind, Known: true}
}

// lagConditions returns the lag or stall condition, if any, of a replica whose threads are running.
func (m *faultMemory) lagConditions(obs *Observation, primary PrimaryFacts, now time.Time, maxLag time.Duration) []Condition {
	if maxLag <= 0 {
		return nil
	}
	if m.detectStall(obs, primary, now) {
		stalledFor := min(now.Sub(m.activity.received), m.backlog.lag(now))
		return []Condition{{ID: Stalled, Thread: receiver, Span: SecondsOf(stalledFor)}}
	}

	limit := maxLag + obs.Source().Delay
	lag := m.lag(obs, primary, now).Behind
	if lag <= limit {
		return nil
	}

	sinceApplied := min(now.Sub(m.activity.applied), lag)
	c := Condition{ID: Lagging, Lag: SecondsOf(lag), Limit: SecondsOf(limit)}
	switch {
	case primary.OutsideChain && primary.Intermediate != "" && !obs.HasUnapplied():
		c.ID = NotReceiving
		c.Node = primary.Node
		c.Source = primary.Intermediate
	case primary.Intermediate != "" && !primary.SourceLag.Known:
		c.ID = SourceNotReplicating
		c.Source = primary.Intermediate
	case primary.SourceLag.Behind > limit:
		c.Source = primary.Intermediate
		c.Span = SecondsOf(primary.SourceLag.Behind)
	case sinceApplied > limit && obs.HasUnapplied():
		c.ID = NoProgress
		c.Span = SecondsOf(sinceApplied)
	}
	return []Condition{c}
}

// Lags returns the replication lags that a row comparison waits for, in seconds by node name. It covers every node
// whose fresh report has a lag, except excludedNode. It also leaves out other nodes that are behind by design, because
// no wait would shrink their lag.
func (v View) Lags(excludedNode string, maxAge time.Duration) map[string]float64 {
	out := map[string]float64{}
	for name, n := range v.Nodes {
		excluded := name == excludedNode || name != v.Self && v.isDelayed(name)
		if !excluded && n.Fresh(maxAge) && n.LagSeconds != nil {
			out[name] = *n.LagSeconds
		}
	}
	return out
}

// isDelayed reports whether the named node is a delayed replica, or replicates through one.
func (v View) isDelayed(name string) bool {
	for range v.Nodes { // bounds the walk, because the sources may form a loop
		n, known := v.Nodes[name]
		if !known {
			return false
		}
		if n.ReportedState().Has(Delayed) {
			return true
		}
		name = SourceName(v, name)
	}
	return false
}
