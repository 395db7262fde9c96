package state

import (
	"fmt"
)

// This file is what a state is offered as to programs that know classes and
// reasons. Only the breaker goes by these, as records keep nothing else: see Cause.Same.

// Class is what kind of state a replica is in.
type Class string

// The classes.
const (
	ClassHealthy    Class = "healthy"
	ClassLagging    Class = "lagging"
	ClassTransient  Class = "transient"  // a lost connection, a lock: it heals with its cause
	ClassCredential Class = "credential" // account or password refused by the source
	ClassDivergent  Class = "divergent"  // the applier met data that is not the source's
	ClassPurged     Class = "purged"     // the source no longer has the logs this node needs
	ClassErrant     Class = "errant"     // the applier stands behind a transaction of this server's own (MariaDB)
	ClassStopped    Class = "stopped"    // threads off without an error: taken for a deliberate stop
	// What this server's own files, disk and settings do to replication.
	ClassRelayLog      Class = "relay-log"
	ClassResource      Class = "resource"
	ClassConfiguration Class = "configuration"
	ClassUnreachable   Class = "unreachable"
	ClassUnknown       Class = "unknown"
)

// NeedsRebuild says that the class is cured by a rebuild, and mostly by nothing milder.
func (c Class) NeedsRebuild() bool {
	return c == ClassDivergent || c == ClassPurged || c == ClassErrant
}

// Classes are all classes, for metrics and for checking configuration.
func Classes() []Class {
	return []Class{ClassHealthy, ClassLagging, ClassTransient, ClassCredential, ClassDivergent,
		ClassPurged, ClassErrant, ClassStopped, ClassRelayLog, ClassResource, ClassConfiguration, ClassUnreachable, ClassUnknown}
}

// Health is one word for the status table.
type Health string

// The words of the status table.
const (
	HealthHealthy     Health = "healthy"
	HealthLagging     Health = "lagging"
	HealthBroken      Health = "broken"
	HealthRebuilding  Health = "rebuilding"
	HealthCatchingUp  Health = "catching-up"
	HealthUnreachable Health = "unreachable"
	HealthUnknown     Health = "unknown"
)

func (c Class) health() Health {
	switch c {
	case ClassHealthy, ClassLagging, ClassUnreachable, ClassUnknown:
		return Health(c)
	}
	return HealthBroken
}

// class is that of its fault; empty before the first look.
func (s State) class() Class {
	if fault := s.Fault(); fault.ID != "" {
		return fault.ID.row().class
	}
	return ClassHealthy
}

// Health is the severity of the gravest condition that has one.
func (s State) Health() Health {
	for _, c := range s.Conditions {
		switch r := c.ID.row(); {
		case s.spares(c):
		case r.health != byClass:
			return r.health
		case r.class != noClass:
			return r.class.health()
		}
	}
	return HealthHealthy
}

// Cause is what a record keeps of the state.
func (s State) Cause() Cause {
	c := Cause{Class: s.class(), Reason: s.MainCondition().ID.reason(), Since: s.Since}
	if !s.deciding().Is(DataFault | between) {
		c.GTID = s.Find(ThreadFault).GTID
	}
	return c
}

// Message are its class, and its reason where that says more: "divergent (row-missing)", "purged".
func (c Cause) Message() string {
	if c.Reason == "" || string(c.Reason) == string(c.Class) {
		return string(c.Class)
	}
	return fmt.Sprintf("%s (%s)", c.Class, c.Reason)
}

// Cause is why a rebuild was begun.
type Cause struct {
	Class  Class `json:"class" tell:"always,all"`
	Reason ID    `json:"reason" tell:"always,all"`
	// GTID is the transaction the replica failed at, where there is one: the
	// same error at the same GTID after a rebuild opens the breaker.
	GTID string `json:"gtid,omitempty" tell:"always,all"`
	// Since is when the fault began.
	Since Stamp `json:"since"`
}

// Same says that two causes are the same fault, whenever each began.
func (c Cause) Same(o Cause) bool {
	return c.Class == o.Class && c.Reason == o.Reason && c.GTID == o.GTID
}

// Diagnosis is a state as `plan` shows it, and as sidecars of earlier releases go by it.
type Diagnosis struct {
	Class  Class  `json:"class"`
	Reason ID     `json:"reason" tell:"always"`
	Detail string `json:"detail" tell:"always"` // it may quote the server
	Hint   string `json:"cure" tell:"always"`   // what ends it where nothing is done by itself
	Since  Stamp  `json:"since"`
	// Escalation is what is tried against the fault, in which order.
	Escalation string `json:"ladder" tell:"always"`
	Evidence   struct {
		GTID string `json:"gtid"`
	} `json:"evidence" tell:"-"`
}

// Diagnose is the diagnosis of a state with that outlook. What guards refuse, a plan says itself.
func Diagnose(node string, s State, outlook []Condition) Diagnosis {
	if (State{Conditions: outlook}).Is(refusal) {
		outlook = []Condition{{ID: Undecided}}
	}
	c := s.Cause()
	d := Diagnosis{Class: c.Class, Reason: c.Reason, Detail: s.Describe().Detail, Hint: s.DescribeNode(node, outlook...).Hint, Since: s.Since, Escalation: s.Escalation.Summary()}
	switch d.Evidence.GTID = c.GTID; {
	case d.Detail != "" || !s.CaughtUp():
	case s.sourced:
		d.Detail = Condition{ID: HealthyReplica}.Message()
	default:
		d.Detail = Condition{ID: HealthyPrimary}.Message()
	}
	return d
}

// ConditionDoc is what the manual says of a condition.
type ConditionDoc struct {
	ID, Reason ID // the reason is empty where it gives none
	Class      Class
	Remedies   []Remedy
}

// ConditionDocs are the manual's rows, the graver the later.
func ConditionDocs() (out []ConditionDoc) {
	for _, r := range table {
		out = append(out, ConditionDoc{r.id, r.id.reason(), r.class, r.cures})
	}
	return out
}
