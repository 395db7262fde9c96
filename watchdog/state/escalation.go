package state

import (
	"fmt"
	"regexp"
	"strconv"
	"time"
)

// A remedy is tried a limited number of times before the next one. The initial backoff gives the fault time
// to clear, and doubles with each attempt. If a fault has no rebuild among its remedies, the last remedy
// repeats indefinitely.
const (
	maxRestarts    = 2
	maxRefetches   = 2
	initialBackoff = 5 * time.Second
	maxBackoff     = 2 * time.Minute
)

// Attempts records the remedies attempted for the current fault.
type Attempts struct {
	Restart int
	Refetch int
	Last    Stamp
	// PostponedUntil is when to check again whether the cause of [Attempts.PostponedFault] has cleared. Other faults do not wait for
	// it.
	PostponedUntil Stamp
	PostponedFault ID
}

// countAndLimit returns how often r was tried, and after how many attempts the next remedy takes over.
func (t Attempts) countAndLimit(r Remedy) (count, limit int) {
	switch r {
	case RemedyRestart:
		return t.Restart, maxRestarts
	case RemedyRefetch:
		return t.Refetch, maxRefetches
	}
	return 0, 1
}

// nextRemedy returns the first of remedies that has attempts left, or else the last one, and when it is due. Only
// restarts and refetches have a due time. It returns RemedyWait if remedies is empty.
func (t Attempts) nextRemedy(remedies []Remedy, faultSince time.Time) (Remedy, Stamp) {
	for i, remedy := range remedies {
		count, limit := t.countAndLimit(remedy)
		if count >= limit && i < len(remedies)-1 {
			continue
		}
		if !remedy.Lightweight() {
			return remedy, Stamp{}
		}

		from := faultSince
		if t.Last.After(from) {
			from = t.Last.Time
		}
		backoff := min(initialBackoff<<min(count, 10), maxBackoff)
		return remedy, StampOf(from.Add(backoff))
	}
	return RemedyWait, Stamp{}
}

// afterPostponement returns when to try the next remedy for this fault. That is usualDue, unless [Memory.Postpone] has
// set a later time. If usualDue is zero, so is the result.
func (t Attempts) afterPostponement(fault ID, usualDue Stamp) Stamp {
	if t.PostponedFault == fault && !usualDue.IsZero() && t.PostponedUntil.After(usualDue.Time) {
		return t.PostponedUntil
	}
	return usualDue
}

// afterStall returns when to try the next remedy on an I/O thread that runs but receives nothing. The first attempt is
// made at usualDue. The wait then doubles with each attempt, because a large row event looks like a stall until it has
// arrived completely.
func (t Attempts) afterStall(usualDue Stamp) Stamp {
	if n := t.Restart + t.Refetch; n > 0 {
		return StampOf(t.Last.Add(stallAfter << min(n, 7)))
	}
	return usualDue
}

// Escalation is a node's position in the escalation order.
type Escalation struct {
	Remedies []Remedy // all automatic remedies for the fault, least invasive first
	Attempts Attempts
	Remedy   Remedy // the next remedy
	Due      Stamp  // when to try it
	// RepointTo names the primary if the server needs repointing to it, whether automatically or manually.
	RepointTo string
}

// decidingCondition returns the condition that determines the remedy, or the zero Condition if there is
// nothing to do.
func (s State) decidingCondition() Condition {
	return s.first(func(c Condition) bool {
		affectsRemedy := c.ID.isFault() || c.ID.Remedies() != nil || c.Is(blocksRemedies)
		return affectsRemedy && !s.ignoresAsFault(c)
	})
}

// policyConditions maps the values of policy.errors to conditions.
var policyConditions = map[Remedy]ID{
	RemedyWait:    PolicyWait,
	RemedyRestart: PolicyRestart,
	RemedyRefetch: PolicyRefetch,
	RemedyRebuild: PolicyRebuild,
}

// operatorOverrides returns the conditions that show that an operator has overridden the usual remedies for a
// replication fault. There are two ways. The configuration key policy.errors, passed as errorRemedies, can set the
// remedy for an error number. Or the operator has stopped a thread, which resilver then does not restart.
func (m *faultMemory) operatorOverrides(
	s State, fault Condition, obs *Observation, errorRemedies map[int]Remedy, now time.Time,
) []Condition {
	var overrides []Condition

	// Operating system errors are recognised by their text, so a policy for the number does not apply.
	osError := fault.ID == Ownership || fault.ID == Resource
	id := policyConditions[errorRemedies[fault.Errno]]
	if id != "" && fault.Errno != 0 && !osError {
		overrides = append(overrides, Condition{ID: id, Errno: fault.Errno})
	}

	remedies := s.With(overrides...).decidingCondition().ID.Remedies()
	wouldRestart := len(remedies) > 0 && remedies[0].Lightweight()
	if wouldRestart && !obs.NeverStarted() && obs.Source().StoppedByOperator(now.Sub(m.faultSince.Time)) {
		overrides = append(overrides, Condition{ID: StoppedByOperator})
	}
	return overrides
}

// withEscalation returns s with s.Escalation set: which remedy resilver tries next, such as a restart, repoint or
// rebuild, and when that is due. For a data fault or a node that needs repointing, it also sets s.Since to when that
// condition began.
func (m *faultMemory) withEscalation(s State, in *Inputs) State {
	c := s.decidingCondition()
	remedies := c.ID.Remedies()

	switch {
	case s.CaughtUp() && remedies == nil:
		s.Escalation = Escalation{Remedy: RemedyNone}

	case c.Is(DataFault):
		s.Since = c.Since
		s.Escalation.Remedies = remedies
		s.Escalation.Remedy, _ = Attempts{}.nextRemedy(remedies, c.Since.Time)
		if c.ID == PredatesRestore {
			s.Escalation.RepointTo = c.Node // its source, if it has one, is the old primary
		}

	case c.Is(betweenRoles) && !in.AutoRepoint:
		s.Since = c.Since
		s.Escalation = Escalation{Remedy: RemedyWait, RepointTo: c.Node}

	case c.Is(betweenRoles):
		delay := in.RepointAfter
		if len(ReplicasOf(in.View, in.View.Self)) > 0 {
			delay *= 2 // this node's replicas must be repointed first, or they would stay chained to it
		}
		s.Since = c.Since
		s.Escalation = Escalation{Remedies: remedies, Remedy: RemedyRepoint, Due: StampOf(c.Since.Add(delay)), RepointTo: c.Node}

	default:
		remedy, due := m.attempts.nextRemedy(remedies, m.faultSince.Time)
		due = m.attempts.afterPostponement(s.Fault().ID, due)
		if s.Fault().ID == Stalled {
			due = m.attempts.afterStall(due)
		}
		s.Escalation = Escalation{Remedies: remedies, Attempts: m.attempts, Remedy: remedy, Due: due}
	}
	return s
}

// RecordAttempt counts a restart of replication or a refetch of the relay log, and stores the time of the attempt. The
// counts and the time determine which remedy comes next, and when.
func (m *Memory) RecordAttempt(r Remedy, now time.Time) {
	switch r {
	case RemedyRestart:
		m.replication.attempts.Restart++
	case RemedyRefetch:
		m.replication.attempts.Refetch++
	}
	m.replication.attempts.Last = StampOf(now)
}

// Postpone delays the next restart of replication or refetch of the relay log until the given time. The caller has
// found that the cause of this fault is still present. The delay does not apply to other faults.
func (m *Memory) Postpone(fault ID, until time.Time) {
	m.replication.attempts.PostponedFault = fault
	m.replication.attempts.PostponedUntil = StampOf(until)
}

// Summary lists the remedies in order, with their attempt counts. It returns "" if there are none.
func (t Escalation) Summary() (text string) {
	for i, r := range t.Remedies {
		if i > 0 {
			text += ", then "
		}
		text += string(r)
		if count, _ := t.Attempts.countAndLimit(r); count > 0 {
			text += fmt.Sprintf(" (tried %d times)", count)
		}
	}
	return text
}

// Lightweight reports whether the remedy is a restart or a refetch, which need no clone, lease or donor.
func (r Remedy) Lightweight() bool { return r == RemedyRestart || r == RemedyRefetch }

// NeedsPreflight reports whether the servers must be queried before the remedy is applied.
func (r Remedy) NeedsPreflight() bool { return r == RemedyRebuild || r == RemedyRepoint }

// StoppedByOperator reports whether a thread was stopped deliberately: it has no error, or it had connection
// attempts left. faultAge is how long the fault has lasted.
func (s *SourceStatus) StoppedByOperator(faultAge time.Duration) bool {
	for _, t := range []*ThreadStatus{&s.Receiver, &s.Applier} {
		if t.Running == ThreadStopped && t.Errno == 0 && t.Message == "" {
			return true
		}
	}
	return s.Receiver.Running == ThreadStopped && attemptsLeft(s.Receiver.Message, faultAge)
}

// The untranslated retry counters in an I/O thread error. MySQL gives the number of the last attempt. MariaDB
// gives only the retry interval and limit.
var (
	mysqlAttemptText   = regexp.MustCompile(` This was attempt (\d+)/(\d+), `)
	mariadbRetriesText = regexp.MustCompile(` retry-time: (\d+) +maximum-retries: (\d+) `)
)

// attemptsLeft reports whether the I/O thread had connection attempts left, judging by its error message. MySQL's
// message has the number of the attempt and the limit. MariaDB's has only the retry interval and the limit, so the time
// that they allow is compared with faultAge, the time spent retrying.
func attemptsLeft(message string, faultAge time.Duration) bool {
	if match := mysqlAttemptText.FindStringSubmatch(message); match != nil {
		attempt, _ := strconv.Atoi(match[1])
		limit, _ := strconv.Atoi(match[2])
		return attempt < limit
	}

	if match := mariadbRetriesText.FindStringSubmatch(message); match != nil {
		intervalSeconds, _ := strconv.Atoi(match[1])
		limit, _ := strconv.Atoi(match[2])
		return faultAge < time.Duration(intervalSeconds*(limit-1))*time.Second
	}
	return false
}

// Remedy is a recovery action.
type Remedy string

// The remedies, least invasive first.
const (
	RemedyNone    Remedy = ""
	RemedyWait    Remedy = "wait"            // wait for an operator, or for the fault to clear
	RemedyRestart Remedy = "restart-threads" // start replication again
	RemedyRefetch Remedy = "refetch"         // discard the relay logs and fetch them again
	RemedyRepoint Remedy = "follow"          // repoint a replica that has lost its source to the primary
	RemedyRebuild Remedy = "rebuild"
	// RemedyRollback is never automatic. Only an operator requests it.
	RemedyRollback Remedy = "rollback"
	// RemedyRestore is never automatic either.
	RemedyRestore Remedy = "restore"
)

// Descriptions of remedies, shared with the condition table.
const (
	msgRestart = "resilver restarts replication"
	msgRefetch = "resilver refetches the relay logs"
)

// Message returns the text that tells operators that resilver restarts replication, refetches the relay log or repoints
// the node. It returns "" for other remedies.
func (r Remedy) Message() string {
	switch r {
	case RemedyRestart:
		return msgRestart
	case RemedyRefetch:
		return msgRefetch
	case RemedyRepoint:
		return "resilver repoints it to the primary"
	}
	return ""
}
