package state

import (
	"fmt"
)

// This file summarises a state as class, reason and health for other programs. Only the circuit breaker
// decides by class and reason, because records store nothing else. See [Cause.Same].

// Class is the broad category of a replica's state.
type Class string

// The classes.
const (
	ClassHealthy    Class = "healthy"
	ClassLagging    Class = "lagging"
	ClassTransient  Class = "transient"  // a lost connection or a lock; clears with its cause
	ClassCredential Class = "credential" // account or password refused by the source
	ClassDivergent  Class = "divergent"  // the SQL thread found data that differs from the source's
	ClassPurged     Class = "purged"     // the source no longer has the logs this node needs
	ClassErrant     Class = "errant"     // an errant transaction blocks the SQL thread (MariaDB)
	ClassStopped    Class = "stopped"    // threads stopped without an error, presumably on purpose
	// The next three are caused by the server's own files, disk and settings.
	ClassRelayLog      Class = "relay-log"
	ClassResource      Class = "resource"
	ClassConfiguration Class = "configuration"
	ClassUnreachable   Class = "unreachable"
	ClassUnknown       Class = "unknown"
)

// NeedsRebuild reports whether a rebuild fixes faults of this class. Usually nothing less does.
func (c Class) NeedsRebuild() bool {
	return c == ClassDivergent || c == ClassPurged || c == ClassErrant
}

// Classes returns all classes, for metrics and configuration validation.
func Classes() []Class {
	return []Class{
		ClassHealthy, ClassLagging, ClassTransient, ClassCredential, ClassDivergent, ClassPurged, ClassErrant,
		ClassStopped, ClassRelayLog, ClassResource, ClassConfiguration, ClassUnreachable, ClassUnknown,
	}
}

// Health is a node's one-word summary in the status table.
type Health string

// The values of Health.
const (
	HealthHealthy     Health = "healthy"
	HealthLagging     Health = "lagging"
	HealthBroken      Health = "broken"
	HealthRebuilding  Health = "rebuilding"
	HealthCatchingUp  Health = "catching-up"
	HealthUnreachable Health = "unreachable"
	HealthUnknown     Health = "unknown"
)

// health returns the overall health of a node whose fault has this class. Four classes have a Health of the same name.
// All others count as broken.
func (c Class) health() Health {
	switch c {
	case ClassHealthy, ClassLagging, ClassUnreachable, ClassUnknown:
		return Health(c)
	}
	return HealthBroken
}

// class returns the class of the node's fault, or ClassHealthy if it has none. Before the first probe the result is
// empty, because the fault is then [NotProbedYet], which has no class.
func (s State) class() Class {
	if fault := s.Fault(); fault.ID != "" {
		return fault.ID.spec().class
	}
	return ClassHealthy
}

// Health returns the node's overall health, such as healthy, lagging or broken. The most severe condition decides.
// Conditions that say nothing about health are skipped.
func (s State) Health() Health {
	for _, c := range s.Conditions {
		if s.ignoresAsFault(c) {
			continue
		}

		// A failover stops the I/O thread while the replica applies its relay log.
		if c.ID == ReceiverStopped && s.Has(FailingOver) {
			return HealthCatchingUp
		}

		spec := c.ID.spec()
		if spec.health != healthFromClass {
			return spec.health
		}
		if spec.class != noClass {
			return spec.class.health()
		}
	}
	return HealthHealthy
}

// Cause returns the summary of the node's fault that is stored in the history of remedies and rebuilds. It includes the
// GTID at which a replication thread failed, unless a data fault or a wrong place in the topology determines the
// remedy.
func (s State) Cause() Cause {
	c := Cause{Class: s.class(), Reason: s.MainCondition().ID.reason(), Since: s.Since}
	if !s.decidingCondition().Is(DataFault | betweenRoles) {
		c.GTID = s.Find(ThreadFault).GTID
	}
	return c
}

// Message returns the class, plus the reason if that differs: "divergent (row-missing)", "purged".
func (c Cause) Message() string {
	if c.Reason == "" || string(c.Reason) == string(c.Class) {
		return string(c.Class)
	}
	return fmt.Sprintf("%s (%s)", c.Class, c.Reason)
}

// Cause is the fault for which a rebuild was started.
type Cause struct {
	Class  Class `json:"class" api:"always,public"`
	Reason ID    `json:"reason" api:"always,public"`
	// GTID is the transaction the replica failed at, where there is one: the
	// same error at the same GTID after a rebuild opens the breaker.
	GTID string `json:"gtid,omitempty" api:"always,public"`
	// Since is when the fault began.
	Since Stamp `json:"since"`
}

// Same reports whether two causes are the same fault, ignoring their start times.
func (c Cause) Same(o Cause) bool {
	return c.Class == o.Class && c.Reason == o.Reason && c.GTID == o.GTID
}

// Diagnosis is a state as `resilver plan` shows it. Sidecars of older releases base their decisions on it.
type Diagnosis struct {
	Class  Class  `json:"class"`
	Reason ID     `json:"reason" api:"always"`
	Detail string `json:"detail" api:"always"` // it may quote the server
	Hint   string `json:"cure" api:"always"`   // the manual fix, if there is no automatic one
	Since  Stamp  `json:"since"`
	// Escalation lists the remedies for the fault in escalation order.
	Escalation string `json:"ladder" api:"always"`
	Evidence   struct {
		GTID string `json:"gtid"`
	} `json:"evidence" api:"-"`
}

// Diagnose summarises a node's state for `resilver plan`. The conditions in outlook say what resilver will do next on
// the node, or why it will not act. If one of them is about a failed safety check, the whole outlook is replaced by
// [Undecided]. `resilver plan` lists the safety checks separately.
func Diagnose(node string, s State, outlook []Condition) Diagnosis {
	if (State{Conditions: outlook}).Is(blockedByGuard) {
		outlook = []Condition{{ID: Undecided}}
	}

	cause := s.Cause()
	d := Diagnosis{
		Class:      cause.Class,
		Reason:     cause.Reason,
		Detail:     s.Describe().Detail,
		Hint:       s.DescribeNode(node, outlook...).Hint,
		Since:      s.Since,
		Escalation: s.Escalation.Summary(),
	}
	d.Evidence.GTID = cause.GTID

	if d.Detail == "" && s.CaughtUp() {
		healthy := HealthyPrimary
		if s.hasSource {
			healthy = HealthyReplica
		}
		d.Detail = Condition{ID: healthy}.Message()
	}
	return d
}

// ConditionDoc is the manual's entry for a condition.
type ConditionDoc struct {
	ID       ID
	Reason   ID // empty if the condition has none
	Class    Class
	Remedies []Remedy
}

// ConditionDocs describes every condition for the reference tables of the manual, from least to most severe.
func ConditionDocs() []ConditionDoc {
	var entries []ConditionDoc
	for _, spec := range conditionTable {
		entries = append(entries, ConditionDoc{ID: spec.id, Reason: spec.id.reason(), Class: spec.class, Remedies: spec.remedies})
	}
	return entries
}
