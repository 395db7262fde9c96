package events

import (
	"slices"
	"time"

	"resilver/watchdog/state"
)

// How long something has to last before it is told.
const (
	holds       = 3 * time.Second  // a new state: one that passes at once is no news
	holdsSilent = 15 * time.Second // no report: one that is late is no news either
	holdsDetail = 30 * time.Second // another detail of the same state
	holdsRows   = 30 * time.Second // rows that differ: they are counted first, and mostly repaired
	calm        = 10 * time.Minute // what changes again within that is restless
	reminder    = time.Hour        // between two lines of something restless
)

// tooMany changes without a calm in between are told in one line, not one by one.
const tooMany = 8

// unsteady stands for the state of what changes too often.
const unsteady = "unsteady"

// observedState is the state of one thing.
type observedState struct {
	is      string // one word, or a node's name
	reason  string
	outline conditionIDs
	report  *state.Report // of a node
	// interim marks a state on the way between two others, such as "no primary" in a failover.
	// Passing through it counts as one change, not two.
	interim bool
}

// conditionIDs are the ids of the conditions that are told of a node: that their arguments change is no
// change.
type conditionIDs string

func (f *observedState) state() string { return colons(f.is, f.reason) }

// Tracker is what was last told of one thing, and what it has been since.
type Tracker struct {
	State  string       `json:"is"`
	Reason string       `json:"reason,omitempty"`
	Detail conditionIDs `json:"detail,omitempty"`
	Since  state.Stamp  `json:"since"`

	seen     observedState // at the last look
	began    time.Time
	turned   time.Time // when it last became what it is, the detail included
	restless time.Time // since when there was no calm
	changes  int       // in that time
	told     []string  // the states that were told in that time
}

// change is what is to be told of a Track.
type change struct {
	was     Tracker
	now     observedState
	at      time.Time
	another bool          // it is unsteady, but was not told to be this
	latest  string        // state of something unsteady
	changes int           // of it
	in      time.Duration // how long these took
}

// look takes what is seen now, and says what of it is news. A state must have lasted
// for as long as hold.
func (t *Tracker) look(now time.Time, f observedState, hold time.Duration) (c change, tell bool) {
	t.take(now, f)
	c = change{was: *t, now: f, changes: t.changes, in: now.Sub(t.restless)}
	same := f.is == t.State && f.reason == t.Reason
	switch lasts := now.Sub(t.turned); {
	case t.State == unsteady && lasts >= calm:
		c.at = now
	case t.State == unsteady && t.changes > 0 && now.Sub(t.Since.Time) >= reminder, t.State != unsteady && t.changes >= tooMany:
		c.at, c.now, c.latest = now, observedState{is: unsteady}, f.state()
		t.tell(now, unsteady, "", "")
		t.told = append(t.told, f.state())
		return c, true
	case t.State == unsteady && now.Sub(t.began) >= hold && !slices.Contains(t.told, f.state()):
		c.at, c.another = t.began, true
		t.told = append(t.told, f.state())
		return c, true
	case t.State == unsteady, same && f.outline == t.Detail:
		return c, false
	case same:
		c.at = t.turned
		if lasts < holdsDetail {
			return c, false
		}
		t.changes++
	default:
		c.at = t.began
		if now.Sub(t.began) < hold {
			return c, false
		}
	}
	t.tell(c.at, f.is, f.reason, f.outline)
	t.told = append(t.told, f.state())
	return c, true
}

// take notes what is seen now.
func (t *Tracker) take(now time.Time, f observedState) {
	if now.Sub(t.turned) >= calm {
		t.changes, t.told = 0, nil
	}
	switch {
	case f.is != t.seen.is || f.reason != t.seen.reason:
		if t.changes == 0 {
			t.restless = now
		}
		if t.seen.is != "" && !t.seen.interim { // the first look is no change
			t.changes++
		}
		t.began, t.turned = now, now
	case f.outline != t.seen.outline:
		t.turned = now
	}
	t.seen = f
}

func (t *Tracker) tell(at time.Time, is, reason string, detail conditionIDs) {
	t.State, t.Reason, t.Detail, t.Since = is, reason, detail, state.StampOf(at)
}
