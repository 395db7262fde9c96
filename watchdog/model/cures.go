package model

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// Cures are the cures of this node that needed no copy, newest first, as history has
// them. The newest may still be open.
type Cures []Record

// maxCures bounds what is kept.
const maxCures = 20

// WithAttempt notes a try. Tries of one rung against one fault are one record.
func (c Cures) WithAttempt(node string, r state.Rung, cause state.Cause, err error, now time.Time) Cures {
	if len(c) == 0 || c[0].Outcome != "" || c[0].Method != string(r) {
		c = slices.Insert(c.ended(Failed, "", now), 0, Record{
			ID: now.UTC().Format("20060102T150405") + "-" + string(r), Node: node, Trigger: state.TriggerAuto, By: "resilver",
			Cause:  cause,
			Method: string(r), Started: state.StampOf(now), Untouched: true,
		})
	}
	if c[0].Error = ""; err != nil {
		c[0].Error = err.Error()
	}
	return c[:min(len(c), maxCures)]
}

// ended closes the newest record, where it is open.
func (c Cures) ended(r Result, why string, now time.Time) Cures {
	if len(c) == 0 || c[0].Outcome != "" {
		return c
	}
	c = slices.Clone(c)
	c[0].Outcome, c[0].Ended = r, state.StampOf(now)
	if why != "" || r == Healed {
		c[0].Error = why
	}
	return c
}

// WithOutcome says what came of the last cure: replication is well again, or something
// else is wrong, or is tried.
func (c Cures) WithOutcome(s state.State, now time.Time) Cures {
	switch {
	case len(c) == 0 || c[0].Outcome != "":
		return c
	case s.Replicates():
		return c.ended(Healed, "", now)
	case c[0].Method == string(state.RungFollow) && now.Sub(c[0].Started.Time) < RepointRetryDelay: // it was seen while its source was changed
		return c
	case s.Fault().ID == state.Recovering || s.Is(state.Dead) || string(s.Turn.Rung) == c[0].Method:
		return c
	}
	return c.ended(Failed, state.Short(s.Say().Detail), now)
}

// Curer carries out cures that need no copy: package healing/topology/replication.
type Curer interface {
	// Cure tries the rung whose turn it is in a state of this node, which replicates from the node
	// source. ErrNotYet: its cause is still there, so that nothing was tried.
	Cure(ctx context.Context, s state.State, source string) error
	// Follow has this node follow the primary, where nothing stands in the way of that.
	Follow(ctx context.Context, primary string) error
}

// ErrNotYet means that the cause of a fault is still there.
var ErrNotYet = errors.New("the cause of the fault persists")
