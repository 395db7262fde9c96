package state

import (
	"slices"
	"time"
)

// Inputs is the input to one pass of [Assess].
type Inputs struct {
	Current Observation
	// LastReachable is the previous observation in which mysqld answered. An earlier sidecar process may have made it.
	LastReachable Observation
	View          View
	Cluster       ClusterRecord
	// DataID identifies the server's data, and changes with a clone. It is empty if unknown.
	DataID string
	// DataConditions are data problems found by the schema check, row scans and history loss detection. Replication may
	// run without an error despite them.
	DataConditions []Condition
	// RoleConditions are the results of the other components' checks; see package pass.
	RoleConditions []Condition
	// Fenced is set if the server was set read-only because the primary lease had run out.
	Fenced bool
	// ThreadHolders explains stopped replication threads.
	ThreadHolders ThreadHolders
	// LeftBehind is set if a role change could not repoint this replica.
	LeftBehind bool
	// LeftOfflineBy is the id of a failed rebuild that left offline_mode on.
	LeftOfflineBy string
	// Empty is [NoData] or [WipedFirst] if an unreachable server has no data, and zero otherwise.
	Empty Condition
	// FirstStart is [Starting] during a container's first start, and zero otherwise.
	FirstStart Condition
	// PrimaryLinkDown is true if neither the primary's sidecar nor its SQL port can be reached.
	PrimaryLinkDown bool
	// BootedAt is when the host or container started, or zero if unknown.
	BootedAt time.Time
	// ClockSteps is the sum of the steps that the wall clock has made since the first pass.
	ClockSteps time.Duration
	Limits
}

// Limits are the settings by which a sidecar assesses its own node.
type Limits struct {
	// MaxReportAge is the maximum age of a usable report.
	MaxReportAge time.Duration
	// MaxLag is the lag allowed on top of any configured delay. Zero or less disables the lag check.
	MaxLag time.Duration
	// StableAfter is how long both threads must run to end a fault, unless applied transactions confirm recovery
	// sooner.
	StableAfter time.Duration
	// WarmUpTimeout is how long after its start a replica may count as warming up.
	WarmUpTimeout time.Duration
	// ErrorRemedies maps error numbers to the remedies set in policy.errors.
	ErrorRemedies map[int]Remedy
	// AutoRepoint enables automatic repointing of a node that a change of primary left behind.
	AutoRepoint bool
	// RepointAfter is the delay before such a node is repointed.
	RepointAfter time.Duration
}

// ClusterRecord is the part of the Raft state that affects this node's assessment.
type ClusterRecord struct {
	Quorum          bool
	Primary         *PrimaryRecord
	FormerPrimaries []string // server UUIDs of all former primaries
	Members         []string
	Removed         bool // the other nodes no longer admit this one
	Paused          bool // the whole cluster or the primary is paused
	// Rejoined marks this node as a former primary whose server UUID changed when it was rebuilt as a replica.
	Rejoined bool
	// RewindUnfinished means that the last rebuild rolled back errant transactions but did not finish. The server has
	// had no source since, and its UUID may have changed.
	RewindUnfinished bool
	Restore          *Restore // the last one; nil if there has been none
}

// Memory is what [Assess] carries from one pass to the next. The zero value suits a server never seen before.
type Memory struct {
	replication faultMemory
	previous    []Condition // conditions of the previous pass
	findings    []findingDate
	clockSteps  time.Duration // those of [Inputs.ClockSteps] that the dates reflect
	uptime      uptime
	promotion   promotion
	stranded    stranded
	ackWait     ackWait
	evidence    evidence
	skips       skipDetector
	skipped     SkippedTransactions
	catchingUp  bool // true from a successful rebuild until the replica has caught up
}

// RestoreMemory returns the initial history for [Assess] after a restart of the sidecar. It is built from the last
// probe that the previous sidecar process saved. It restores the replica's lag, and what is needed to recognise a
// promotion: whether the server was read-only, and which replicas it had. skipped is the saved [Memory.Skipped].
func RestoreMemory(last Observation, skipped SkippedTransactions) Memory {
	m := Memory{skipped: skipped}
	if src := last.Source(); src != nil {
		m.replication.backlog.initialLag = src.Lag.Behind
		if !last.At.IsZero() {
			m.replication.backlog.savedDataAt = last.At.Add(-src.Lag.Behind)
		}
	}
	m.promotion = promotion{seenAsReplica: last.Reachable && !last.Writable(), earlierReplicas: last.Attached}
	return m
}

// RecordRebuild notes that a rebuild has succeeded. It forgets earlier faults, which do not apply to the new data, and
// marks the replica as catching up.
func (m *Memory) RecordRebuild() {
	m.replication = faultMemory{}
	m.previous = nil
	m.catchingUp = true
}

// RecordDataReplaced notes that a clone has replaced the node's data. That ends a finding of skipped transactions which
// does not name its data.
func (m *Memory) RecordDataReplaced() {
	if m.skipped.DataID == "" {
		m.skipped = SkippedTransactions{}
	}
}

// RecordReadOnly makes the server count as having been a replica, because resilver has just set it read-only. obs is
// the last probe before that change. If someone now makes the server writable again, resilver recognises a promotion
// even if no probe saw the server read-only in between.
func (m *Memory) RecordReadOnly(obs Observation) {
	m.promotion = promotion{seenAsReplica: true, earlierReplicas: obs.Attached}
}

// Assess computes this node's state from the latest probe and the other inputs. Memory is the history that it needs
// from earlier probes, such as when a fault began. Assess has no side effects: the caller passes the returned Memory to
// the next call.
func Assess(before Memory, in Inputs, now time.Time) (State, Memory) {
	before.followClock(in.ClockSteps)
	m := before
	in.Current = in.Current.WithLostSettings(&in.LastReachable)
	m.uptime = m.uptime.next(&in.LastReachable, &in.Current, in.BootedAt)
	m.promotion.update(in.View, in.Cluster.FormerPrimaries, &in.Current, in.MaxReportAge)
	m.evidence = m.evidence.next(&in.LastReachable, &in.Current)
	m.stranded = m.stranded.next(&in)

	if replaced := in.restoreConditions(); replaced != nil {
		in.DataConditions = replaced // how else the discarded data differs from the primary's is of no interest
	}

	s := m.assessReplication(&in, now)
	s = s.With(in.sidecarConditions(s.Role, now)...)
	s = s.With(m.topologyConditions(&in, s.Role, now)...)
	s = s.With(in.writableReplica(s)...)
	s = s.With(in.warmUpConditions(s.Role)...)

	m.ackWait = m.ackWait.next(&in.Current, now)
	s = s.With(m.ackWait.conditions(&in.Current, s.Role, now)...)

	m.catchingUp = m.catchingUp && !s.CaughtUp() && s.Role != RolePrimary
	if m.catchingUp && (s.Replicates() || s.class() == ClassUnknown) {
		s = s.With(Condition{ID: CatchingUp})
	}

	in.ThreadHolders.markHeldThreads(s.Conditions)
	in.markStrandedReceiver(s.Conditions)
	m.dateConditions(s.Conditions, now)
	m.previous = s.Conditions

	// A failed probe cannot show that the node needs repointing. Remember that condition anyway, so that the delay
	// before repointing does not start again.
	misplaced := State{Conditions: before.previous}.Find(betweenRoles)
	if !in.Current.Reachable && misplaced.ID != "" {
		m.previous = append(slices.Clip(m.previous), misplaced)
	}

	return m.replication.withEscalation(s, &in), m
}

// assessReplication returns the node's role and the conditions of mysqld and its replication.
func (m *Memory) assessReplication(in *Inputs, now time.Time) State {
	verdict := RoleOf(in.View, in.View.Self, in.MaxReportAge)
	obs, leftover := in.Current.withoutLeftoverSource(verdict.Role)
	if leftover != nil {
		m.replication.faultSince = Stamp{}
	}

	primary := primaryFacts(in.View, verdict, in.MaxReportAge)
	primary.LinkDown = in.PrimaryLinkDown

	s := m.replication.assess(&obs, primary, in.Limits, now)
	s.Role = verdict.Role
	s.hasSource = len(obs.Sources) > 0

	s = s.With(m.skipConditions(&obs, in.DataID, primary, now)...)
	if leftover != nil {
		s = s.With(Condition{ID: LeftoverSource, Source: leftover.Address()}.withDialect(&in.Current))
	}
	return s
}

// sidecarConditions returns the conditions that other parts of the sidecar have found, as far as they apply to the
// server in its present state. in.DataConditions come from checks of the schema, the rows and the GTID history. Most of
// them mean that the data differs from the primary's, so the primary itself keeps only those that count as faults.
// in.RoleConditions concern switchover, failover, crashes and the like.
func (in *Inputs) sidecarConditions(role Role, now time.Time) []Condition {
	var found []Condition
	for _, c := range in.DataConditions {
		if (role != RolePrimary || c.ID.isFault()) && !in.blamesPrimary(c, now) {
			found = append(found, c)
		}
	}

	for _, c := range in.roleConditions() {
		if c.ID == Fenced && in.Current.Writable() { // the fence has not taken effect yet, or is over
			continue
		}
		if in.Current.Reachable || !c.Is(replacesReason) {
			found = append(found, c)
		}
	}

	unconfigured := !in.Current.Writable() && len(in.Current.Sources) == 0
	switch {
	case in.Current.Reachable && in.Current.OfflineMode && in.LeftOfflineBy != "":
		found = append(found, Condition{ID: LeftOffline, Object: in.LeftOfflineBy})
	case !in.Current.Reachable && in.Empty.ID != "":
		found = append(found, in.Empty)
	case in.FirstStart.ID != "" && (!in.Current.Reachable || unconfigured):
		found = append(found, in.FirstStart)
	}
	return found
}

// blamesPrimary reports whether c is a checksum mismatch that was found after a crash of the primary. It does not count
// against this node, unless this node has an unverified crash too. See [CrashDispute].
func (in *Inputs) blamesPrimary(c Condition, now time.Time) bool {
	primary := in.View.Nodes[in.View.PrimaryElsewhere()]
	crash := primary.ReportedState().Get(CrashUnverified)
	if !c.Is(ChecksumMismatch) || crash.ID == "" || (State{Conditions: in.RoleConditions}).Has(CrashUnverified) {
		return false
	}
	return now.Sub(c.Since.Time) < primary.AgeOf(crash.Since)
}

// roleConditions adds Fenced to in.RoleConditions at once. Package role reports it only in its next pass, which may first
// wait for the quorum.
func (in *Inputs) roleConditions() []Condition {
	record := in.View.Primary
	hasLease := record.CurrentLease() != nil && record.Node == in.View.Self && !record.ChangeInProgress()
	if hasLease && in.Fenced && !(State{Conditions: in.RoleConditions}).Explained() {
		return append(slices.Clip(in.RoleConditions), Condition{ID: Fenced})
	}
	return in.RoleConditions
}

// conditionSince returns when the node entered the condition c. It returns the current time if the previous assessment
// did not find c. A node can need repointing to the same primary for changing reasons, as the state of its old source
// changes. Such a change of condition keeps the start time.
func (m *Memory) conditionSince(c Condition, now time.Time) Stamp {
	needsRepoint := func(c Condition) bool { return c.Is(betweenRoles) && c.ID.Remedies() != nil }
	for _, previous := range m.previous {
		continues := previous.ID == c.ID || needsRepoint(previous) && needsRepoint(c)
		if continues && previous.Node == c.Node {
			return previous.Since
		}
	}
	return StampOf(now)
}
