package events

import (
	"slices"
	"time"

	"resilver/watchdog/state"
)

// How long a change must last before it is reported.
const (
	stateDebounce       = 3 * time.Second  // a new state
	unreachableDebounce = 15 * time.Second // a missing report, which may only be late
	detailDebounce      = 30 * time.Second // other conditions within the same state
	mismatchDebounce    = 30 * time.Second // differing rows, which are counted first and usually repaired
)

// A state is flapping after flappingThreshold changes without a stablePeriod between any two of them. Its changes are
// then summarized once per flappingReminder, until it has been unchanged for a stablePeriod.
const (
	flappingThreshold = 8
	stablePeriod      = 10 * time.Minute
	flappingReminder  = time.Hour
)

// flapping is the reported state of a [Tracker] whose subject is flapping.
const flapping = "unsteady"

// observedState is the current state of a [Tracker]'s subject.
type observedState struct {
	name       string // one word, or the primary's name
	reason     string
	conditions conditionIDs
	report     *state.Report // if the subject is a node
	// interim marks a state on the way between two others, such as "no primary" in a failover.
	// Passing through it counts as one change, not two.
	interim bool
}

// conditionIDs lists the IDs of a node's displayed conditions. It leaves out their arguments, so that a change of an
// argument, such as the lag, causes no event.
type conditionIDs string

// key identifies the state by its name and reason.
func (s *observedState) key() string { return joinNonEmpty(s.name, s.reason) }

// Tracker debounces the state changes of one subject, such as a node's health, and detects flapping. The exported
// fields describe the state that was last reported, and are saved across restarts.
type Tracker struct {
	State  string       `json:"is"`
	Reason string       `json:"reason,omitempty"`
	Detail conditionIDs `json:"detail,omitempty"`
	Since  state.Stamp  `json:"since"`

	lastObserved observedState
	stateSince   time.Time // when the observed name or reason last changed
	lastChange   time.Time // when the observed name, reason or conditions last changed

	// These cover the time since the last stablePeriod.
	firstChange    time.Time
	changes        int
	reportedStates []string // see observedState.key
}

// change describes a state change that is to be reported.
type change struct {
	previous Tracker
	current  observedState
	at       time.Time

	newWhileFlapping bool          // the subject is flapping, but this state has not been reported yet
	latestState      string        // the key of the observed state, if current is flapping
	changes          int           // since the last stablePeriod
	flappingFor      time.Duration // since the first of those changes
}

// update records the observed state of the tracker's subject, such as a node's health. It returns the change and true
// if an event is due:
//
//   - A new state is reported once it has lasted for debounce.
//   - Different conditions within the same state are reported once they have lasted for detailDebounce.
//   - After flappingThreshold changes, the subject is reported as flapping, and again once per flappingReminder. Until
//     it has been unchanged for stablePeriod, only states that have not been reported yet cause another event.
func (t *Tracker) update(now time.Time, observed observedState, debounce time.Duration) (c change, report bool) {
	t.observe(now, observed)
	c = change{previous: *t, current: observed, changes: t.changes, flappingFor: now.Sub(t.firstChange)}

	isFlapping := t.State == flapping
	startsFlapping := !isFlapping && t.changes >= flappingThreshold
	reminderDue := isFlapping && t.changes > 0 && now.Sub(t.Since.Time) >= flappingReminder
	debounced := now.Sub(t.stateSince) >= debounce
	sameState := observed.name == t.State && observed.reason == t.Reason

	switch {
	case isFlapping && now.Sub(t.lastChange) >= stablePeriod:
		c.at = now

	case startsFlapping, reminderDue:
		c.at = now
		c.current = observedState{name: flapping}
		c.latestState = observed.key()
		t.markReported(now, flapping, "", "")
		t.reportedStates = append(t.reportedStates, observed.key())
		return c, true

	case isFlapping && debounced && !slices.Contains(t.reportedStates, observed.key()):
		c.at = t.stateSince
		c.newWhileFlapping = true
		t.reportedStates = append(t.reportedStates, observed.key())
		return c, true

	case isFlapping, sameState && observed.conditions == t.Detail:
		return c, false

	case sameState: // only the conditions differ
		c.at = t.lastChange
		if now.Sub(t.lastChange) < detailDebounce {
			return c, false
		}
		t.changes++

	default:
		c.at = t.stateSince
		if !debounced {
			return c, false
		}
	}

	t.markReported(c.at, observed.name, observed.reason, observed.conditions)
	t.reportedStates = append(t.reportedStates, observed.key())
	return c, true
}

// observe stores the observed state as t.lastObserved. If the state's name or reason has changed, it increments
// t.changes, the counter that detects flapping. The counter is reset once nothing has changed for stablePeriod.
func (t *Tracker) observe(now time.Time, observed observedState) {
	if now.Sub(t.lastChange) >= stablePeriod {
		t.changes = 0
		t.reportedStates = nil
	}

	switch {
	case observed.name != t.lastObserved.name || observed.reason != t.lastObserved.reason:
		if t.changes == 0 {
			t.firstChange = now
		}
		// The first observation is not a change. Nor is the end of an interim state, such as "no primary" during a
		// failover, because its start has already been counted.
		if t.lastObserved.name != "" && !t.lastObserved.interim {
			t.changes++
		}
		t.stateSince = now
		t.lastChange = now
	case observed.conditions != t.lastObserved.conditions:
		t.lastChange = now
	}
	t.lastObserved = observed
}

// markReported stores a state as the one that was last reported in an event. The parameter since is when that state
// began.
func (t *Tracker) markReported(since time.Time, name, reason string, conditions conditionIDs) {
	t.State = name
	t.Reason = reason
	t.Detail = conditions
	t.Since = state.StampOf(since)
}
