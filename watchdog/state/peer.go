package state

import (
	"slices"
	"time"
)

// This file is the door by which the states of other nodes, and of the past, come in: classes
// and reasons become conditions here.

// StateOf is a node's state by gossip, for one who takes that node for the primary; empty: he
// does not know which it is.
func (v View) StateOf(name, primary string, fresh time.Duration) State {
	n := v.Nodes[name]
	s := n.ReportedState()
	if !n.Fresh(fresh) {
		s = s.With(Condition{ID: SidecarUnreachable})
	}
	if primary == "" {
		s.Role = RoleOf(v, name, fresh).Role
		return s
	}
	return s.as(name, primary, v.leads(n, fresh))
}

// as is the state of a node beside a primary; open: it accepts writes, and follows nobody.
func (s State) as(name, primary string, open bool) State {
	if name == primary {
		s.Role = RolePrimary
		return s
	}
	if s.Role = RoleReplica; !open {
		return s
	}
	s.Role = RoleUnknown
	s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(c Condition) bool { return c.ID == SecondWriter })
	return s.With(Condition{ID: SecondWriter, Node: primary})
}

// ReportedState is the state that a report tells, however old that is, and without a role.
func (r *Report) ReportedState() State {
	s := State{Role: RoleUnknown, Since: r.Since}.With(r.Conditions...)
	if len(r.Conditions) == 0 {
		s = r.offered()
	}
	if i := slices.IndexFunc(s.Conditions, func(c Condition) bool { return c.Is(ThreadFault) }); i >= 0 {
		s.Conditions[i].GTID = r.FaultGTID
	}
	if r.LagSeconds != nil {
		s.Lag = Lag{Behind: time.Duration(*r.LagSeconds * float64(time.Second)), Known: true}
	}
	return s.WithProgress(r.Progress)
}

// withoutWarnings leaves out conditions that forbid nothing, but that a release which does not know
// them would take to forbid everything.
func (r Report) withoutWarnings() Report {
	warnings := []ID{WritableReplica, SemiSyncWait, EventsStopped, CrashPossibleLoss, CrashDispute}
	r.Conditions = slices.DeleteFunc(slices.Clone(r.Conditions), func(c Condition) bool { return slices.Contains(warnings, c.ID) })
	if slices.Contains(warnings, r.Reason) {
		r.Reason = State{Conditions: r.Conditions}.Cause().Reason
	}
	return r
}

// offered is the state by a report that lists no conditions: of a node that is well, or of an
// earlier release.
func (r *Report) offered() State {
	s := FromClassAndReason(r.Class, r.Reason, r.Since)
	if doubt := named(noClass, r.DataDefect); doubt != "" && !s.Has(doubt) {
		s = s.With(Condition{ID: doubt})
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

// FromClassAndReason is the state that a class and a reason stand for, as earlier releases tell them, and
// as records keep them.
func FromClassAndReason(class Class, reason ID, since Stamp) State {
	s := State{Role: RoleUnknown, Since: since}
	if id := named(class, reason); id != "" {
		s = s.With(Condition{ID: id, Since: since})
	}
	if id := behindDisk[class]; id != "" && s.Is(HostFault) {
		s = s.With(Condition{ID: id, Since: since})
	}
	if id := hidden[class]; id != "" && s.class() != class {
		s = s.With(Condition{ID: id, Since: since})
	}
	if fault := s.Find(ThreadFault); fault.ID != "" && !fault.Is(cutOff) {
		s = s.With(Condition{ID: NotReplicating, Since: since})
	}
	return s
}

// named is the condition that is offered as a reason. Where the reason is also that of a thread's
// fault, the class tells them apart.
func named(class Class, reason ID) ID {
	switch {
	case reason == StoppedByErrant && class != ClassErrant:
		return ErrantTransactions
	case reason == FormerPrimary && class == ClassHealthy:
		return RestartedWritable
	}
	return reason
}

// behindDisk are the conditions that a disk has brought about, of which only the class tells.
var behindDisk = map[Class]ID{ClassHealthy: CommitsWaitForDisk, ClassResource: Resource, ClassUnreachable: ServerDown}

// hidden are the conditions that stand for a class of which the reason does not tell, as another
// condition took its place.
var hidden = map[Class]ID{
	noClass: NotProbedYet, ClassLagging: Lagging, ClassTransient: SourceUnreachable, ClassCredential: AccessDenied,
	ClassDivergent: ResultMismatch, ClassPurged: Purged, ClassErrant: StoppedByErrant, ClassStopped: ThreadsStopped,
	ClassRelayLog: RelayLog, ClassResource: Resource, ClassConfiguration: Configuration,
	ClassUnreachable: ServerDown, ClassUnknown: Unrecognised,
}

// FromPeer is the state of a node which was asked itself, for one who takes that node for the primary.
// What a look shows by itself is taken from the one that was made for the asker; the rest is as
// its sidecar knew it a moment before.
func FromPeer(r Report, d Diagnosis, obs *Observation, name, primary string) State {
	if len(r.Conditions) == 0 {
		r.Class, r.Reason, r.Since, r.Reachable = d.Class, d.Reason, d.Since, true
	}
	r.FaultGTID = d.Evidence.GTID
	was, role := r.ReportedState(), RoleReplica
	if i := slices.Index(was.Conditions, was.MainCondition()); i >= 0 && !r.SameTable() && was.MainCondition().Is(DataFault) {
		was.Conditions[i].Quoted = d.Detail
	}
	if name == primary {
		role = RolePrimary
	}
	seen, _ := obs.leading(role)
	s := FromObservation(seen)
	for i, c := range s.Conditions {
		s.Conditions[i].Since = was.began(c, StampOf(obs.At))
	}
	if was.Is(ThreadFault|Unresponsive) && !s.Is(ThreadFault|Unresponsive) { // nobody has seen yet how far it is behind
		s = s.With(Condition{ID: Recovering, Since: was.Since})
	}
	for _, c := range was.Conditions { // threads that run for a moment do not end what takes a copy
		if !c.Is(shown) || c.Is(NeedsCopy) && !s.Has(c.ID) {
			s = s.With(c)
		}
	}
	if s.Since, s.Lag = was.Since, (Lag{}); obs.Source() != nil && obs.Source().Lag.Known {
		s.Lag = Lag{Behind: max(obs.Source().Lag.Behind, was.Lag.Behind), Known: true}
	}
	return s.as(name, primary, primary != "" && obs.Writable() && (len(obs.Sources) == 0 || obs.Sources[0].BothStopped()))
}

// began is since when a node has been in a condition, by its state before; else now.
func (s State) began(c Condition, now Stamp) Stamp {
	if was := s.first(func(o Condition) bool {
		return o.ID == c.ID || o.Is(Unresponsive) && c.Is(Unresponsive)
	}); was.ID != "" {
		return was.Since
	}
	return now
}

// State is the one that a rebuild was begun for, as far as its record tells.
func (c Cause) State() State {
	r := Report{Class: c.Class, Reason: c.Reason, Since: c.Since, FaultGTID: c.GTID, Reachable: true}
	return r.ReportedState()
}

// NeedsCopy says that a node is in a condition which only a copy ends, by its last report.
func (v View) NeedsCopy(name string) bool {
	n := v.Nodes[name]
	s := n.ReportedState()
	if v.Primary.Matches(n) {
		s.Role = RolePrimary
	}
	return s.first(func(c Condition) bool { return c.Is(NeedsCopy) && !s.spares(c) }).ID != ""
}

// AsUnreachable is what is left of a report that is not fresh: what was found in its data still holds.
func (r Report) AsUnreachable() Report {
	s := State{Conditions: r.Conditions}.With(Condition{ID: SidecarUnreachable})
	r.Health, r.Reason, r.Conditions, r.TableChecksum = s.Health(), SidecarUnreachable, s.Conditions, edition
	r.Progress, r.Outlook, r.Description = nil, nil, Description{}
	return r
}
