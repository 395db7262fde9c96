package events

import (
	"slices"
	"time"

	"resilver/watchdog/state"
)

// How long something has to last before it is told.
const (
	stateDebounce       = 3 * time.Second  // a new state: one that passes at once is no news
	unreachableDebounce = 15 * time.Second // no report: one that is late is no news either
	detailDebounce      = 30 * time.Second // another detail of the same state
	mismatchDebounce    = 30 * time.Second // rows that differ: they are counted first, and mostly repaired
	stablePeriod        = 10 * time.Minute // what changes again within that is restless
	flappingReminder    = time.Hour        // between two lines of something restless
)

// flappingThreshold changes without a calm in between are told in one line, not one by one.
const flappingThreshold = 8

// flapping stands for the state of what changes too often.
const flapping = "unsteady"

// observedState is the state of one thing.
type observedState struct {
	name       string // one word, or a node's name
	reason     string
	conditions conditionIDs
	report     *state.Report // of a node
	// interim marks a state on the way between two others, such as "no primary" in a failover.
	// Passing through it counts as one change, not two.
	interim bool
}

// conditionIDs are the ids of the conditions that are told of a node: that their arguments change is no
// change.
type conditionIDs string

func (f *observedState) key() string { return joinNonEmpty(f.name, f.reason) }

// Tracker is what was last told of one thing, and what it has been since.
type Tracker struct {
	State  string       `json:"is"`
	Reason string       `json:"reason,omitempty"`
	Detail conditionIDs `json:"detail,omitempty"`
	Since  state.Stamp  `json:"since"`

	lastObserved   observedState // at the last look
	stateSince     time.Time
	lastChange     time.Time // when it last became what it is, the detail included
	firstChange    time.Time // since when there was no calm
	changes        int       // in that time
	reportedStates []string  // the states that were told in that time
}

// change is what is to be told of a Track.
type change struct {
	previous         Tracker
	current          observedState
	at               time.Time
	newWhileFlapping bool          // it is unsteady, but was not told to be this
	latestState      string        // state of something unsteady
	changes          int           // of it
	flappingFor      time.Duration // how long these took
}

// update takes what is seen now, and says what of it is news. A state must have lasted
// for as long as hold.
func (t *Tracker) update(now time.Time, f observedState, hold time.Duration) (c change, tell bool) {
	t.observe(now, f)
	c = change{previous: *t, current: f, changes: t.changes, flappingFor: now.Sub(t.firstChange)}
	same := f.name == t.State && f.reason == t.Reason
	switch lasts := now.Sub(t.lastChange); {
	case t.State == flapping && lasts >= stablePeriod:
		c.at = now
	case t.State == flapping && t.changes > 0 && now.Sub(t.Since.Time) >= flappingReminder, t.State != flapping && t.changes >= flappingThreshold:
		c.at, c.current, c.latestState = now, observedState{name: flapping}, f.key()
		t.markReported(now, flapping, "", "")
		t.reportedStates = append(t.reportedStates, f.key())
		return c, true
	case t.State == flapping && now.Sub(t.stateSince) >= hold && !slices.Contains(t.reportedStates, f.key()):
		c.at, c.newWhileFlapping = t.stateSince, true
		t.reportedStates = append(t.reportedStates, f.key())
		return c, true
	case t.State == flapping, same && f.conditions == t.Detail:
		return c, false
	case same:
		c.at = t.lastChange
		if lasts < detailDebounce {
			return c, false
		}
		t.changes++
	default:
		c.at = t.stateSince
		if now.Sub(t.stateSince) < hold {
			return c, false
		}
	}
	t.markReported(c.at, f.name, f.reason, f.conditions)
	t.reportedStates = append(t.reportedStates, f.key())
	return c, true
}

// observe notes what is seen now.
func (t *Tracker) observe(now time.Time, f observedState) {
	if now.Sub(t.lastChange) >= stablePeriod {
		t.changes, t.reportedStates = 0, nil
	}
	switch {
	case f.name != t.lastObserved.name || f.reason != t.lastObserved.reason:
		if t.changes == 0 {
			t.firstChange = now
		}
		if t.lastObserved.name != "" && !t.lastObserved.interim { // the first look is no change
			t.changes++
		}
		t.stateSince, t.lastChange = now, now
	case f.conditions != t.lastObserved.conditions:
		t.lastChange = now
	}
	t.lastObserved = f
}

func (t *Tracker) markReported(at time.Time, is, reason string, detail conditionIDs) {
	t.State, t.Reason, t.Detail, t.Since = is, reason, detail, state.StampOf(at)
}
