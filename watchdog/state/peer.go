package state

import (
	"slices"
	"time"
)

// This file reconstructs states from other nodes' reports and from stored records. That includes converting
// classes and reasons back to conditions.

// StateOf returns a node's state according to gossip. primary is the node that the caller regards as the
// primary, or "" if it does not know.
func (v View) StateOf(name, primary string, maxAge time.Duration) State {
	n := v.Nodes[name]
	s := n.ReportedState()
	if !n.Fresh(maxAge) {
		s = s.With(Condition{ID: SidecarUnreachable})
	}
	if primary == "" {
		s.Role = RoleOf(v, name, maxAge).Role
		return s
	}
	return s.withRole(name, primary, v.isWritableRoot(n, maxAge))
}

// withRole returns s, the state of the named node, with its role set. writableRoot is true if the node is writable and
// does not replicate. Unless it is the primary, such a node gets an unknown role and the condition [SecondWriter].
func (s State) withRole(name, primaryName string, writableRoot bool) State {
	if name == primaryName {
		s.Role = RolePrimary
		return s
	}
	if !writableRoot {
		s.Role = RoleReplica
		return s
	}

	s.Role = RoleUnknown
	s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(c Condition) bool { return c.ID == SecondWriter })
	return s.With(Condition{ID: SecondWriter, Node: primaryName})
}

// ReportedState returns the state in the report, regardless of its age. The role is left unknown.
func (r *Report) ReportedState() State {
	s := State{Role: RoleUnknown, Since: r.Since}.With(r.Conditions...)
	if len(r.Conditions) == 0 {
		s = r.stateFromClass()
	}
	if i := slices.IndexFunc(s.Conditions, func(c Condition) bool { return c.Is(ThreadFault) }); i >= 0 {
		s.Conditions[i].GTID = r.FaultGTID
	}
	if r.LagSeconds != nil {
		s.Lag = Lag{Behind: time.Duration(*r.LagSeconds * float64(time.Second)), Known: true}
	}
	return s.WithProgress(r.Progress)
}

// stateFromClass returns the state for a report without conditions. That is the report of a healthy node, or the
// shortest form of any report; see [Report.Variants].
func (r *Report) stateFromClass() State {
	s := FromClassAndReason(r.Class, r.Reason, r.Since)
	if defect := conditionForReason(noClass, r.DataDefect); defect != "" && !s.Has(defect) {
		s = s.With(Condition{ID: defect})
	}
	if r.Offline {
		s = s.With(Condition{ID: Offline})
	}

	switch {
	case r.Reachable || s.Is(Unresponsive):
		return s
	case r.Class == ClassUnknown || r.Class == ClassResource:
		return s.With(Condition{ID: ProbeTimedOut, Since: r.Since})
	}
	return s.With(Condition{ID: ServerDown, Since: r.Since})
}

// FromClassAndReason reconstructs a node's state from only the class and the reason code of its fault. The shortest
// form of a report contains no more than that, and neither does the rebuild history.
func FromClassAndReason(class Class, reason ID, since Stamp) State {
	s := State{Role: RoleUnknown, Since: since}
	if id := conditionForReason(class, reason); id != "" {
		s = s.With(Condition{ID: id, Since: since})
	}
	if id := diskEffects[class]; id != "" && s.Is(HostFault) {
		s = s.With(Condition{ID: id, Since: since})
	}
	if id := classDefaults[class]; id != "" && s.class() != class {
		s = s.With(Condition{ID: id, Since: since})
	}
	if fault := s.Find(ThreadFault); fault.ID != "" && !fault.Is(sourceLost) {
		s = s.With(Condition{ID: NotReplicating, Since: since})
	}
	return s
}

// conditionForReason returns the ID of the condition that a reason code stands for. Reason codes are what status and
// metrics show. Usually the code is the condition's ID. Two codes are each shared by two conditions, and the fault's
// class then tells which is meant.
func conditionForReason(class Class, reason ID) ID {
	switch {
	case reason == StoppedByErrant && class != ClassErrant:
		return ErrantTransactions
	case reason == FormerPrimary && class == ClassHealthy:
		return RestartedWritable
	}
	return reason
}

// diskEffects gives the effect of a disk fault on mysqld, which only the class conveys.
var diskEffects = map[Class]ID{
	ClassHealthy:     CommitsWaitForDisk,
	ClassResource:    Resource,
	ClassUnreachable: ServerDown,
}

// classDefaults gives a representative condition for each class. It is used if the reason came from a
// different condition than the class.
var classDefaults = map[Class]ID{
	noClass:            NotProbedYet,
	ClassLagging:       Lagging,
	ClassTransient:     SourceUnreachable,
	ClassCredential:    AccessDenied,
	ClassDivergent:     ResultMismatch,
	ClassPurged:        Purged,
	ClassErrant:        StoppedByErrant,
	ClassStopped:       ThreadsStopped,
	ClassRelayLog:      RelayLog,
	ClassResource:      Resource,
	ClassConfiguration: Configuration,
	ClassUnreachable:   ServerDown,
	ClassUnknown:       Unrecognised,
}

// FromPeer returns the state of the node called name from its answer to a direct query: its report r, its diagnosis d,
// and the probe obs that it made for the query. Conditions that a single probe can show come from obs, and the rest
// from the report. primary is the node that the caller regards as the primary.
func FromPeer(r Report, d Diagnosis, obs *Observation, name, primary string) State {
	reported := r.stateWithDiagnosis(d)

	role := RoleReplica
	if name == primary {
		role = RolePrimary
	}
	current, _ := obs.withoutLeftoverSource(role)
	s := FromObservation(current)
	for i, c := range s.Conditions {
		s.Conditions[i].Since = reported.conditionSince(c, StampOf(obs.At))
	}

	// The report may show a fault that the newer probe no longer finds. The node's lag has then not been assessed yet,
	// so it counts as recovering.
	if reported.Is(ThreadFault|Unresponsive) && !s.Is(ThreadFault|Unresponsive) {
		s = s.With(Condition{ID: Recovering, Since: reported.Since})
	}
	for _, c := range reported.Conditions {
		// Keep the reported conditions that a single probe cannot show. Also keep a fault that needs a clone, because
		// the probe may have caught the threads running briefly.
		if !c.Is(observable) || c.Is(NeedsCopy) && !s.Has(c.ID) {
			s = s.With(c)
		}
	}

	s.Since = reported.Since
	s.Lag = Lag{}
	if src := obs.Source(); src != nil && src.Lag.Known {
		s.Lag = Lag{Behind: max(src.Lag.Behind, reported.Lag.Behind), Known: true}
	}

	writableRoot := obs.Writable() && (len(obs.Sources) == 0 || obs.Sources[0].BothStopped())
	return s.withRole(name, primary, primary != "" && writableRoot)
}

// stateWithDiagnosis returns the state in a node's report r, completed from the diagnosis d of the same node. A
// diagnosis is the summary that `resilver plan` shows. It has the text of a fault that this release may not know.
func (r Report) stateWithDiagnosis(d Diagnosis) State {
	if len(r.Conditions) == 0 {
		r.Class = d.Class
		r.Reason = d.Reason
		r.Since = d.Since
		r.Reachable = true
	}
	r.FaultGTID = d.Evidence.GTID

	s := r.ReportedState()
	i := slices.Index(s.Conditions, s.MainCondition())
	if i >= 0 && !r.SameConditionTable() && s.MainCondition().Is(DataFault) {
		s.Conditions[i].Quoted = d.Detail
	}
	return s
}

// conditionSince returns when c began according to the earlier state s, or now if c is new.
func (s State) conditionSince(c Condition, now Stamp) Stamp {
	earlier := s.first(func(other Condition) bool {
		return other.ID == c.ID || other.Is(Unresponsive) && c.Is(Unresponsive)
	})
	if earlier.ID != "" {
		return earlier.Since
	}
	return now
}

// State reconstructs the state of the node for which a rebuild was started. The result is approximate, because c has
// only the fault's class, reason, GTID and start time.
func (c Cause) State() State {
	r := Report{Class: c.Class, Reason: c.Reason, Since: c.Since, FaultGTID: c.GTID, Reachable: true}
	return r.ReportedState()
}

// NeedsClone reports whether the node's last report has a condition that only a rebuild fixes.
func (v View) NeedsClone(name string) bool {
	n := v.Nodes[name]
	s := n.ReportedState()
	if v.Primary.Matches(n) {
		s.Role = RolePrimary
	}
	return s.first(func(c Condition) bool { return c.Is(NeedsCopy) && !s.ignoresAsFault(c) }).ID != ""
}

// AsUnreachable marks a stale report as unreachable. It keeps the conditions, because findings about the node's
// data remain valid.
func (r Report) AsUnreachable() Report {
	s := State{Conditions: r.Conditions}.With(Condition{ID: SidecarUnreachable})
	r.Health = s.Health()
	r.Reason = SidecarUnreachable
	r.Conditions = s.Conditions
	r.TableChecksum = tableChecksum
	r.Progress = nil
	r.LagSeconds = nil
	r.Outlook = nil
	r.Description = Description{}
	return r
}
