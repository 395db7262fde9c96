package watchdog

import (
	"slices"
	"time"
)

// This file is the door by which the states of other nodes, and of the past, come in. Nowhere
// else is a class or a reason read back.

// StateOf is a node's state by gossip, for one who takes that node for the primary; empty: he
// does not know which it is.
func (v View) StateOf(name, primary string, fresh time.Duration) State {
	n := v.Nodes[name]
	s := n.told()
	if !n.Fresh(fresh) {
		s = s.With(Condition{ID: NoReport})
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
	s.Conditions = slices.DeleteFunc(slices.Clone(s.Conditions), func(c Condition) bool { return c.ID == Rival })
	return s.With(Condition{ID: Rival, Node: primary})
}

// told is the state that a report tells, however old that is, and without a role.
func (r *Report) told() State {
	s := State{Role: RoleUnknown, Since: r.Since}.With(r.Conditions...)
	if len(r.Conditions) == 0 {
		s = r.offered()
	}
	if i := slices.IndexFunc(s.Conditions, func(c Condition) bool { return c.Is(OfThread) }); i >= 0 {
		s.Conditions[i].GTID = r.FaultGTID
	}
	if r.LagSeconds != nil {
		s.Lag = Lag{Behind: time.Duration(*r.LagSeconds * float64(time.Second)), Known: true}
	}
	return s.During(r.Progress)
}

// offered is the state by a report that lists no conditions: of a node that is well, or of an
// earlier release.
func (r *Report) offered() State {
	s := Offered(r.Class, r.Reason, r.Since)
	if doubt := named(noClass, r.Doubt); doubt != "" && !s.Has(doubt) {
		s = s.With(Condition{ID: doubt})
	}
	if r.Offline {
		s = s.With(Condition{ID: Offline})
	}
	switch {
	case r.Reachable || s.Is(Unanswered):
		return s
	case r.Class == ClassUnknown || r.Class == ClassResource:
		return s.With(Condition{ID: ReasonNoAnswer, Since: r.Since})
	}
	return s.With(Condition{ID: ReasonServerDown, Since: r.Since})
}

// Offered is the state that a class and a reason stand for, as earlier releases tell them, and
// as records keep them.
func Offered(class Class, reason ID, since Stamp) State {
	s := State{Role: RoleUnknown, Since: since}
	if id := named(class, reason); id != "" {
		s = s.With(Condition{ID: id, Since: since})
	}
	if class == ClassHealthy && s.Is(OfMachine) {
		s = s.With(Condition{ID: CommitsWait, Since: since})
	}
	if id := hidden[class]; id != "" && s.class() != class {
		s = s.With(Condition{ID: id, Since: since})
	}
	if fault := s.Find(OfThread); fault.ID != "" && !fault.Is(cutOff) {
		s = s.With(Condition{ID: Standstill, Since: since})
	}
	return s
}

// named is the condition that is offered as a reason. Where the reason is also that of a thread's
// fault, the class tells them apart.
func named(class Class, reason ID) ID {
	switch {
	case reason == ReasonErrant && class != ClassErrant:
		return OwnTransactions
	case reason == ReasonFormerPrimary && class == ClassHealthy:
		return Returned
	}
	return reason
}

// hidden are the conditions that stand for a class of which the reason does not tell, as another
// condition took its place.
var hidden = map[Class]ID{
	noClass: NotLookedAt, ClassLagging: ReasonLag, ClassTransient: ReasonSourceUnreachable, ClassCredential: ReasonAccessDenied,
	ClassDivergent: ReasonOtherOutcome, ClassPurged: ReasonPurged, ClassErrant: ReasonErrant, ClassStopped: ReasonThreadsStopped,
	ClassRelayLog: ReasonRelayLog, ClassResource: ReasonResource, ClassConfiguration: ReasonConfiguration,
	ClassUnreachable: ReasonServerDown, ClassUnknown: ReasonUnrecognised,
}

// State is that of a node which was asked itself, for one who takes that node for the primary.
// What a look shows by itself is taken from the one that was made for the asker; the rest is as
// its sidecar knew it a moment before.
func (p *PeerState) State(name, primary string) State {
	r, obs := p.Report, &p.Observation
	if len(r.Conditions) == 0 {
		r.Class, r.Reason, r.Since, r.Reachable = p.Diagnosis.Class, p.Diagnosis.Reason, p.Diagnosis.Since, true
	}
	r.FaultGTID = p.Diagnosis.Evidence.GTID
	was, role := r.told(), RoleReplica
	if name == primary {
		role = RolePrimary
	}
	seen, _ := obs.leading(role)
	s := Shown(seen)
	for i, c := range s.Conditions {
		s.Conditions[i].Since = was.began(c, StampOf(obs.At))
	}
	if was.Is(OfThread) && !s.Is(OfThread|Unanswered) {
		s = s.With(Condition{ID: ReasonRecovering, Since: was.Since})
	}
	for _, c := range was.Conditions { // threads that run for a moment do not end what takes a copy
		if !c.Is(shown) || c.Is(NeedsCopy) && !s.Has(c.ID) {
			s = s.With(c)
		}
	}
	if s.Since, s.Lag = was.Since, (Lag{}); obs.Source() != nil && obs.Source().Lag.Known {
		s.Lag = Lag{Behind: max(obs.Source().Lag.Behind, was.Lag.Behind), Known: true}
	}
	return s.as(name, primary, primary != "" && obs.Writable() && (len(obs.Sources) == 0 || obs.Sources[0].Halted()))
}

// began is since when a node has been in a condition, by its state before; else now.
func (s State) began(c Condition, now Stamp) Stamp {
	if was := s.first(func(o Condition) bool {
		return o.ID == c.ID || o.Is(Unanswered) && c.Is(Unanswered)
	}); was.ID != "" {
		return was.Since
	}
	return now
}

// Says is State.Says, with what only an operator is told.
func (p *PeerState) Says(s State, c Condition) string {
	switch {
	case c.Is(OfData) && c.ID.reason() == p.Diagnosis.Reason && p.Diagnosis.Detail != "":
		return p.Diagnosis.Detail
	case c.Is(Unanswered):
		return c.Words() + ": " + p.Observation.Err
	case c.ID == Filtered:
		return c.Words() + ": " + c.Object
	}
	return s.Says(c)
}

// State is the one that a rebuild was begun for, as far as its record tells.
func (c Cause) State() State {
	r := Report{Class: c.Class, Reason: c.Reason, Since: c.Since, FaultGTID: c.GTID, Reachable: true}
	return r.told()
}

// NeedsCopy says that a node is in a condition which only a copy ends, by its last report.
func (v View) NeedsCopy(name string) bool {
	n := v.Nodes[name]
	s := n.told()
	if v.Primary.Names(n) {
		s.Role = RolePrimary
	}
	return s.first(func(c Condition) bool { return c.Is(NeedsCopy) && !s.spares(c) }).ID != ""
}
