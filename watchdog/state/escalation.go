package state

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"
)

// How often a cure is tried before the next one has its turn, and how long the
// tries wait: the first for a fault that clears by itself, each further one twice as
// long. The last cure of a fault that no copy ends is tried for as long as it lasts.
const (
	restartTries = 2
	refetchTries = 2
	firstCure    = 5 * time.Second
	longestCure  = 2 * time.Minute
)

// Attempts are the cures that were tried against the present fault.
type Attempts struct {
	Restart, Refetch int
	Last             Stamp
	// PostponedUntil then nobody looks again whether the cause of this fault is gone. Another
	// one does not wait for that.
	PostponedUntil Stamp
	PostponedFault ID
}

// of is how often a cure was tried, and how often it is before the next one.
func (t Attempts) of(r Remedy) (times, limit int) {
	switch r {
	case RemedyRestart:
		return t.Restart, restartTries
	case RemedyRefetch:
		return t.Refetch, refetchTries
	}
	return 0, 1
}

// climb is the mildest of the cures that is not used up, and when it is due.
func (t Attempts) climb(cures []Remedy, since time.Time) (Remedy, Stamp) {
	for i, r := range cures {
		times, limit := t.of(r)
		if times >= limit && i < len(cures)-1 {
			continue
		}
		if !r.Lightweight() {
			return r, Stamp{}
		}
		from := since
		if t.Last.After(from) {
			from = t.Last.Time
		}
		return r, StampOf(from.Add(min(firstCure<<min(times, 10), longestCure)))
	}
	return RemedyWait, Stamp{}
}

// due is when a mild cure of a fault is tried that has its turn at a time.
func (t Attempts) due(fault ID, turn Stamp) Stamp {
	if t.PostponedFault == fault && !turn.IsZero() && t.PostponedUntil.After(turn.Time) {
		return t.PostponedUntil
	}
	return turn
}

// afterStall is when a receiver that was started anew is started again, each time twice as
// late: a single event of a large row shows only once all of it is there.
func (t Attempts) afterStall(turn Stamp) Stamp {
	if n := t.Restart + t.Refetch; n > 0 {
		return StampOf(t.Last.Add(stallAfter << min(n, 7)))
	}
	return turn
}

// Escalation is where a node stands on the ladder.
type Escalation struct {
	// Remedies are what may end the fault without an operator, mildest first, Attempts how
	// often each was tried. Remedy is the one whose turn it is, Due when it is tried.
	Remedies []Remedy
	Attempts Attempts
	Remedy   Remedy
	Due      Stamp
	// RepointTo is the primary, where the server is to follow it and does not, by itself or not.
	RepointTo string
}

// deciding is the condition that says what is done; one without an id where nothing is to do.
func (s State) deciding() Condition {
	return s.first(func(c Condition) bool {
		return (c.ID.isFault() || c.ID.Remedies() != nil || c.Is(holds)) && !s.spares(c)
	})
}

// setCures are the conditions that the values of policy.errors lead to.
var setCures = map[Remedy]ID{RemedyWait: PolicyWait, RemedyRestart: PolicyRestart, RemedyRefetch: PolicyRefetch, RemedyRebuild: PolicyRebuild}

// setCure finds what an operator has said of the cure of a fault: by policy.errors, or by
// stopping a thread, which is then not started.
func (m *faultMemory) setCure(s State, fault Condition, obs *Observation, errors map[int]Remedy, now time.Time) (is []Condition) {
	// These two are read from the text of whatever number.
	if id := setCures[errors[fault.Errno]]; id != "" && fault.Errno != 0 && fault.ID != Ownership && fault.ID != Resource {
		is = append(is, Condition{ID: id, Errno: fault.Errno})
	}
	cures := s.With(is...).deciding().ID.Remedies()
	if len(cures) > 0 && cures[0].Lightweight() && !obs.NeverStarted() && obs.Source().StoppedByOperator(now.Sub(m.fault.Time)) {
		is = append(is, Condition{ID: StoppedByOperator})
	}
	return is
}

// turn finds the cure whose turn it is, and since when it is called for.
func (m *faultMemory) turn(s State, in *Inputs) State {
	c := s.deciding()
	cures := c.ID.Remedies()
	switch {
	case s.CaughtUp() && cures == nil:
		s.Escalation = Escalation{Remedy: RemedyNone}
	case c.Is(DataFault):
		s.Since, s.Escalation.Remedies = c.Since, cures
		s.Escalation.Remedy, _ = Attempts{}.climb(cures, c.Since.Time)
	case c.Is(between) && !in.AutoRepoint:
		s.Since, s.Escalation = c.Since, Escalation{Remedy: RemedyWait, RepointTo: c.Node}
	case c.Is(between):
		wait := in.RepointAfter
		if len(ReplicasOf(in.View, in.View.Self)) > 0 { // these go first, or they would be left in a chain
			wait *= 2
		}
		s.Since, s.Escalation = c.Since, Escalation{Remedies: cures, Remedy: RemedyRepoint, Due: StampOf(c.Since.Add(wait)), RepointTo: c.Node}
	default:
		rung, due := m.tries.climb(cures, m.fault.Time)
		if due = m.tries.due(s.Fault().ID, due); s.Fault().ID == Stalled {
			due = m.tries.afterStall(due)
		}
		s.Escalation = Escalation{Remedies: cures, Attempts: m.tries, Remedy: rung, Due: due}
	}
	return s
}

// RecordAttempt notes that a cure has just been tried.
func (m *Memory) RecordAttempt(r Remedy, now time.Time) {
	switch r {
	case RemedyRestart:
		m.replication.tries.Restart++
	case RemedyRefetch:
		m.replication.tries.Refetch++
	}
	m.replication.tries.Last = StampOf(now)
}

// Postpone notes that the cause of a fault was still there.
func (m *Memory) Postpone(fault ID, until time.Time) {
	m.replication.tries.PostponedFault, m.replication.tries.PostponedUntil = fault, StampOf(until)
}

// Summary says in words what is tried against a fault, in which order; empty where
// nothing is.
func (d Escalation) Summary() (text string) {
	for i, r := range d.Remedies {
		if i > 0 {
			text += ", then "
		}
		text += string(r)
		if times, _ := d.Attempts.of(r); times > 0 {
			text += fmt.Sprintf(" (tried %d times)", times)
		}
	}
	return text
}

// Lightweight says that a rung needs no copy, and so neither lease nor donor.
func (r Remedy) Lightweight() bool { return slices.Contains([]Remedy{RemedyRestart, RemedyRefetch}, r) }

// NeedsPreflight says that servers are asked before a rung is climbed.
func (r Remedy) NeedsPreflight() bool { return r == RemedyRebuild || r == RemedyRepoint }

// StoppedByOperator says, of a fault that has lasted for so long, that one of the
// threads has stopped without having had to: without an error, or with attempts left
// to reach its source.
func (s *SourceStatus) StoppedByOperator(lasted time.Duration) bool {
	for _, t := range []*ThreadStatus{&s.Receiver, &s.Applier} {
		if t.Running == ThreadStopped && t.Errno == 0 && t.Message == "" {
			return true
		}
	}
	return s.Receiver.Running == ThreadStopped && attemptsLeft(s.Receiver.Message, lasted)
}

// How receivers count their attempts to connect; neither text is ever translated.
// MySQL says which attempt the last one was, MariaDB only how long all would take.
var (
	attemptOf = regexp.MustCompile(` This was attempt (\d+)/(\d+), `)
	retriesOf = regexp.MustCompile(` retry-time: (\d+) +maximum-retries: (\d+) `)
)

// attemptsLeft says that a receiver that has tried for so long had not given up.
func attemptsLeft(message string, lasted time.Duration) bool {
	number := func(text string) int { n, _ := strconv.Atoi(text); return n }
	if m := attemptOf.FindStringSubmatch(message); m != nil {
		return number(m[1]) < number(m[2])
	}
	if m := retriesOf.FindStringSubmatch(message); m != nil {
		return lasted < time.Duration(number(m[1])*(number(m[2])-1))*time.Second
	}
	return false
}

// Remedy is one step of the healing ladder.
type Remedy string

// The rungs, from the mildest cure.
const (
	RemedyNone    Remedy = ""
	RemedyWait    Remedy = "wait"            // an operator's work, or passes by itself
	RemedyRestart Remedy = "restart-threads" // start replication again
	RemedyRefetch Remedy = "refetch"         // have the relay logs sent anew
	RemedyRepoint Remedy = "follow"          // have it follow the primary, where its source is gone
	RemedyRebuild Remedy = "rebuild"
	// RemedyRollback is not on the ladder: only an operator asks for it.
	RemedyRollback Remedy = "rollback"
)

// What the rungs do that need no copy.
const (
	restarting = "resilver restarts replication"
	refetching = "resilver refetches the relay logs"
)

// Message say what a rung does that needs no copy; empty for all others.
func (r Remedy) Message() string {
	return map[Remedy]string{RemedyRestart: restarting, RemedyRefetch: refetching, RemedyRepoint: "resilver repoints it to the primary"}[r]
}
